package main

import (
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// These are a ledger's defaults. The command line does not know the worker's real settings.
const (
	skewMargin = 5 * time.Second
	patience   = 24 * time.Hour // how long a released record waits for its next attempt
)

// underWay reports whether a listed operation is running again, or is about to. It stays on the attention list until it
// ends, but a person should leave it to its worker.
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

// betweenAttempts reports whether the record's own worker released it for a retry. An exhausted record has no counted
// attempts, and a resolved one was last written by somebody else.
func betweenAttempts(rec dedupe.Record) bool {
	return rec.Attempt > 0 && !rec.FirstAttemptAt.IsZero() && rec.AttentionAt.Equal(rec.OwnerWroteAt)
}

// comesBack estimates the longest wait for the next delivery. By default, a message waits as long again as it has.
func comesBack(rec dedupe.Record, now time.Time) time.Duration {
	since := rec.AttentionAt
	if rec.State != dedupe.StateUnknown || since.IsZero() {
		since = rec.ClaimedAt
	}
	d := min(max(now.Sub(since), 30*time.Second), time.Hour)
	return (d + d/10).Round(time.Second)
}
