package decision

import (
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file judges whether an action can lead to a second effect. It looks at records, never at verbs.
//
// Three questions about an effect really differ:
//   - InDoubt: could a repeat do harm, or an expiry hide that harm? It guards every decision.
//   - DoubtIsUnanswered: must somebody still ask the provider? An answered doubt needs no second approval.
//   - RetryableWithoutEffect: is an effect ruled out, even a harmless one? Only then does a retry get new keys.

// InDoubt is [store.Record.InDoubt], so a plain error under AtLeastOnce is no doubt. It adds what a person's decision
// must also respect:
//   - An attempt or a step has no outcome yet.
//   - The outcome was once unknown. That attempt ran under a recovery that did not declare a repeat harmless.
func InDoubt(rec store.Record) bool {
	if rec.Finished() {
		return false
	}
	_, interrupted := rec.Interrupted()
	wasUnknown := rec.MayHaveEffect && rec.NeedsAttention&store.AttentionUnknown != 0
	return rec.InDoubt() || rec.State == store.StateInProgress || interrupted || wasUnknown
}

// CanPayAgain is false if the operation stays completed, because only a completion stops every repeat.
// A failure does not: it expires, and it tells a client to use a new key.
//
// New keys count even if the record shows no effect. A handler may have marked an error wrongly, or the table may have
// been restored. Then only the old key stops a second effect.
func CanPayAgain(before, after store.Record) bool {
	if after.State == store.StateCompleted {
		return false
	}
	newKeys := after.KeyEpoch != before.KeyEpoch
	return newKeys || InDoubt(before) || before.HalfDone() || before.Finished()
}

// queueTime is how long a redriven message is assumed to wait for a worker, at most.
const queueTime = time.Hour

// RedriveCanPayAgain is false only if the record shows that a message is harmless. A missing record shows nothing.
func RedriveCanPayAgain(rec store.Record, now time.Time) bool {
	if rec.State == store.StateCompleted {
		return !rec.ExpiresAt.IsZero() && rec.ExpiresAt.Before(now.Add(queueTime))
	}
	return rec.State != store.StateRetryable || DoubtIsUnanswered(rec)
}

// DoubtIsUnanswered reports whether a retryable record has a doubt that nobody has answered. A person or a reconciler
// answers it by allowing a retry. That clears FirstAttemptAt until the operation runs again.
// A reconciler that relies on the step's key has asked nobody, so that doubt stays.
func DoubtIsUnanswered(rec store.Record) bool {
	answered := rec.FirstAttemptAt.IsZero() && rec.KeyExpiresAt.IsZero()
	return rec.State == store.StateRetryable && InDoubt(rec) && !answered
}

// RetryableWithoutEffect reports whether the operation may run again, and has had no effect beyond its finished steps.
func RetryableWithoutEffect(rec store.Record) bool {
	return rec.State == store.StateRetryable && !rec.MayHaveEffect
}

// OutcomeKnown reports whether the record says for certain what has taken effect.
func OutcomeKnown(rec store.Record) bool { return rec.Finished() || RetryableWithoutEffect(rec) }

// Dismissed reports whether a person has taken the record off the attention list. Any other retryable record has a time
// at which it joins that list. An HTTP request that had no effect is the exception, so its dismissal does not show.
func Dismissed(rec store.Record) bool {
	needsNobody := !HasMessage(rec) && !rec.MayHaveEffect && !rec.HalfDone()
	return rec.State == store.StateRetryable && rec.NeedsAttention == 0 && rec.AttentionAt.IsZero() && !needsNobody
}

// HasMessage is false for an HTTP request, which only its client can repeat.
func HasMessage(rec store.Record) bool { return rec.Role != store.RoleAccept }

// OnList reports whether the record is on the attention list.
func OnList(rec store.Record, now time.Time) bool {
	return rec.NeedsAttention != 0 || rules.LongRefused(&rec, now)
}

// WaitingSince returns when a record joined the attention list. For other records it returns the last claim.
func WaitingSince(rec store.Record, now time.Time) time.Time {
	if OnList(rec, now) {
		return rec.AttentionAt
	}
	return rec.ClaimedAt
}
