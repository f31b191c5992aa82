package stage

import (
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
)

// Quick shortens a worker's minutes to seconds.
func Quick(cfg consumer.Config) consumer.Config {
	cfg.Backoff, cfg.BackoffMax = 200*time.Millisecond, time.Second
	cfg.PendingBackoff, cfg.PendingBackoffMax = 500*time.Millisecond, time.Second
	cfg.Ledger = QuickLedger(cfg.Ledger)
	r := &cfg.Reconciling
	r.Every, r.AskTimeout, r.Backoff, r.BackoffMax = time.Second, 2*time.Second, time.Second, 5*time.Second
	r.ScanEvery, r.Segments = 5*time.Second, 1
	return cfg
}

// QuickLedger shortens the lease to seconds.
func QuickLedger(l dedupe.Config) dedupe.Config {
	l.Lease, l.RenewEvery, l.OwnerMargin, l.SkewMargin = 3*time.Second, time.Second, 500*time.Millisecond, 2*time.Second
	return l
}
