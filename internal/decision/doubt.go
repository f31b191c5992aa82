package decision

import (
	"time"

	"github.com/claimonce/claimonce/store"
)

// This file judges whether an action can lead to a second effect. It looks at records, never at verbs.

// inDoubt reports whether an attempt may have taken effect although the record is not completed.
func inDoubt(rec store.Record) bool {
	return rec.State == store.StateUnknown || rec.State == store.StateInProgress || rec.MayHaveEffect
}

// CanPayAgain is false if the operation stays completed, because only a completion stops every repeat.
// A failure does not: it expires, and it tells a client to use a new key.
func CanPayAgain(before, after store.Record) bool {
	return after.State != store.StateCompleted && (inDoubt(before) || before.HalfDone() || Finished(before))
}

// queueTime is how long a redriven message is assumed to wait for a worker, at most.
const queueTime = time.Hour

// RedriveCanPayAgain is false only if the record shows that a message is harmless. A missing record shows nothing.
func RedriveCanPayAgain(rec store.Record, now time.Time) bool {
	if rec.State == store.StateCompleted {
		return !rec.ExpiresAt.IsZero() && rec.ExpiresAt.Before(now.Add(queueTime))
	}
	return rec.State != store.StateRetryable || RetryableInDoubt(rec)
}

// RetryableInDoubt reports whether a retryable record has a doubt that nobody has answered. A person or a reconciler
// answers it by allowing a retry. That clears FirstAttemptAt until the operation runs again.
// A reconciler that relies on the step's key has asked nobody, so that doubt stays.
func RetryableInDoubt(rec store.Record) bool {
	return rec.MayHaveEffect && (!rec.FirstAttemptAt.IsZero() || !rec.KeyExpiresAt.IsZero())
}

// RetryableWithoutDoubt reports whether the operation may run again, and has had no effect beyond its finished steps.
func RetryableWithoutDoubt(rec store.Record) bool {
	return rec.State == store.StateRetryable && !rec.MayHaveEffect
}

// OutcomeKnown reports whether the record leaves no doubt about an effect.
func OutcomeKnown(rec store.Record) bool { return Finished(rec) || RetryableWithoutDoubt(rec) }

// Finished reports whether the operation has ended for good.
func Finished(rec store.Record) bool {
	return rec.State == store.StateCompleted || rec.State == store.StateFailed
}

// HasMessage is false for an HTTP request, which only its client can repeat.
func HasMessage(rec store.Record) bool { return rec.Role != store.RoleAccept }

// WaitingSince returns when a record joined the attention list. For other records it returns the last claim.
func WaitingSince(rec store.Record) time.Time {
	if rec.NeedsAttention != 0 {
		return rec.AttentionAt
	}
	return rec.ClaimedAt
}
