package stage

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
)

// Quick shortens a worker's minutes to seconds.
func Quick(cfg consumer.Config) consumer.Config {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.Backoff, cfg.BackoffMax = 200*time.Millisecond, time.Second
	cfg.Ledger = QuickLedger(cfg.Ledger)
	cfg.Reconciling.AskTimeout, cfg.Reconciling.ScanEvery = 2*time.Second, 5*time.Second
	return cfg
}

// QuickLedger shortens the lease to seconds.
func QuickLedger(l dedupe.Config) dedupe.Config {
	l.Lease, l.SkewMargin = 3*time.Second, 2*time.Second
	return ledgertest.Tuned(l, engine.Tuning{
		OwnerMargin: 500 * time.Millisecond, OutcomeTimeout: 25 * time.Second, StopTimeout: 5 * time.Second,
		PendingBackoff: 500 * time.Millisecond, PendingBackoffMax: time.Second,
		ListEvery: time.Second, AskBackoff: time.Second, AskBackoffMax: 5 * time.Second,
	})
}
