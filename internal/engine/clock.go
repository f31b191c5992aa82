package engine

import (
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// Now returns the ledger's time. Compare the times in records only with this clock.
//
// It is this machine's time, unless a [store.SkewMeter] shows that to be off by more than the skew margin. Then it is
// the store's time: a fast clock would end windows early, and a slow one would write leases that end too soon.
func (l *Ledger) Now() time.Time {
	now := time.Now()
	if ahead, bad := l.skewed(); bad {
		return now.Add(-ahead)
	}
	return now
}

func (l *Ledger) skewed() (ahead time.Duration, bad bool) {
	if l.skew == nil {
		return 0, false
	}
	ahead, ok := l.skew.ClockSkew()
	return ahead, ok && ahead.Abs() > l.cfg.SkewMargin
}

// checkSkew stops takeovers while this machine's clock is known to be wrong, because the lease may not be over.
func (l *Ledger) checkSkew(rec *store.Record, ev rules.Event, d rules.Decision) rules.Decision {
	if d.Note&rules.NoteAbandoned == 0 || !d.Write {
		return d
	}
	ahead, bad := l.skewed()
	if !bad {
		return d
	}
	l.cfg.Logger.Warn("clock skew above the margin stops takeovers; fix this machine's clock",
		"ahead", ahead, "margin", l.cfg.SkewMargin,
		"operation", rec.Key.Operation, "key_hash", rec.Key.Hash(), "event", ev.Name())
	const why = "this machine's clock is off by more than SkewMargin; fix it"
	return rules.Decision{Next: rec, Outcome: rules.OutcomeBusy, RetryAfter: l.cfg.Lease, Why: why}
}
