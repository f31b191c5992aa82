package rules

import (
	"time"

	"github.com/claimonce/claimonce/internal/std/optionaltime"
	"github.com/claimonce/claimonce/store"
)

// This file decides when a retry after a lookup counts as stuck. Its record stays in the attention index in case the
// message is gone, but most such retries finish by themselves and should not page anyone.

const (
	// RetryGracePeriod is how long the retries after a lookup may take. It allows for a rate limit or for the backoff
	// after a short outage. If it were longer, a lost message could take over half an hour to page someone.
	RetryGracePeriod = 10 * time.Minute
	// maxGracedAttempt is the last attempt that gets the grace period, which every lookup restarts.
	maxGracedAttempt = 3
)

// IsRetryingAfterLookup reports whether rec is listed only because one of its first few retries after a lookup is
// waiting or running.
func IsRetryingAfterLookup(rec *store.Record) bool {
	// After an operator's decision, the alert has fired already, and would clear only to fire again.
	if rec.Attention.Reasons != store.AttentionUnknown || wasRetriedByOperator(rec) {
		return false
	}
	return rec.State != store.StateUnknown && !rec.Terminal() && rec.Retry.Attempt <= maxGracedAttempt
}

func wasRetriedByOperator(rec *store.Record) bool {
	return rec.Retry.Restarts > 0 || !rec.DecidedAt.IsZero()
}

// KeepsEndingUnknown reports whether rec's resends have ended with unknown outcomes too, so that another wait for the
// search should not postpone its alert. A busy queue often loses two requests in a row, so that takes two resends.
// The time shows that the attempts were resends, rather than retries after a refusal.
func KeepsEndingUnknown(rec *store.Record, maxSearchLag time.Duration) bool {
	const resends = 2
	step, _ := rec.InterruptedStep()
	return AwaitsSearch(rec) && !IsDeclineUnconfirmed(rec) && rec.Retry.Attempt > resends &&
		rec.Lease.ClaimedAt.Sub(step.StartedAt) > resends*maxSearchLag
}

// RetryStuckAt returns the end of the grace period for a record that [IsRetryingAfterLookup].
func RetryStuckAt(rec *store.Record) time.Time {
	// A lookup sets Attention.At and clears FirstAttemptAt. Every failure moves Attention.At, so using it alone would
	// hide a payment that keeps failing.
	return optionaltime.Earliest(rec.Attention.At, rec.Retry.FirstAttemptAt).Add(RetryGracePeriod)
}

// keepRetryStuck keeps the failure in d from restarting a grace period that has already ended. Otherwise a retry that
// starts late would clear the alert, possibly just before it paged. Attention.At still changes with each failure,
// because the console and the reconcilers use it to tell that a listed record has changed.
func (m *stateMachine) keepRetryStuck(d Decision) Decision {
	if m.rec.State == store.StateInProgress && IsRetryingAfterLookup(d.Next) && !m.now.Before(RetryStuckAt(m.rec)) {
		d.Next.Attention.At = m.now.Add(-RetryGracePeriod)
	}
	return d
}
