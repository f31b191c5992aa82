package main

import (
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// The defaults of a worker's ledger: its own settings nobody here knows.
const (
	skewMargin = 5 * time.Second
	patience   = 24 * time.Hour // for a next attempt: after it nobody seems to come
)

// underWay reports whether an operation that once needed a person runs again, or is about to: that it is on the list is cleared only when it ends, and
// whoever settled it now would do so beside its worker.
func underWay(rec dedupe.Record, now time.Time) bool {
	switch {
	case rec.NeedsAttention == 0:
	case rec.State == dedupe.StateInProgress:
		return !now.After(rec.LockedUntil.Add(skewMargin))
	case rec.State == dedupe.StateReleased:
		return betweenAttempts(rec) && !now.After(rec.AttentionAt.Add(patience))
	}
	return false
}

// betweenAttempts: its own worker released it and counted the attempt. One that is given up counts anew, and one that a person or a reconciler released was
// last written by them.
func betweenAttempts(rec dedupe.Record) bool {
	return rec.Attempt > 0 && !rec.FirstAttemptAt.IsZero() && rec.AttentionAt.Equal(rec.OwnerWroteAt)
}

// comesBack is about how long the message of an operation stays away at most, with a worker's defaults: as long again as it has waited.
func comesBack(rec dedupe.Record, now time.Time) time.Duration {
	since := rec.AttentionAt
	if rec.State != dedupe.StateUnknown || since.IsZero() {
		since = rec.ClaimedAt
	}
	d := min(max(now.Sub(since), 30*time.Second), time.Hour)
	return (d + d/10).Round(time.Second)
}
