package rules

import (
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// A State is the user-facing state of an operation. See dedupe.State for the meaning of each value. No transition rule
// depends on it.
type State string

// The user-facing states of an operation.
const (
	StateNotSeen    State = "not_seen"
	StateInProgress State = "in_progress"
	StateRetryable  State = "retryable"
	StateExhausted  State = "exhausted"
	StateUnknown    State = "unknown"
	StateCompleted  State = "completed"
	StateDeclined   State = "declined"
	StateEnqueued   State = "enqueued"
	StateFailed     State = "failed"
	StateTerminated State = "terminated"
	StatePartial    State = "partial"
)

// StateOf derives the user-facing state of rec. It uses no configuration, so all tools report the same state. It does
// not check for expiry: the caller must replace an expired record with an absent one, as the engine's Load does.
func StateOf(rec *store.Record, now time.Time) State {
	switch rec.State {
	case store.StateAbsent:
		return StateNotSeen
	case store.StateInProgress:
		return stateOfClaimed(rec, now)
	case store.StateRetryable:
		return stateOfRetryable(rec)
	case store.StateCompleted, store.StateFailed, store.StateTerminated:
		return stateOfEnded(rec)
	case store.StateUnknown:
	}
	return StateUnknown
}

// StateAsWritten returns the state that rec had when it was written, at which point its lease, if any, had not expired.
func StateAsWritten(rec *store.Record) State { return StateOf(rec, rec.Lease.LockedUntil) }

func stateOfClaimed(rec *store.Record, now time.Time) State {
	switch {
	case rec.HasUnknownOutcome(): // This refers to an earlier attempt, not to the step that is running now.
		return StateUnknown
	case !now.After(rec.Lease.LockedUntil):
		return StateInProgress
	case isInDoubtAfterCrash(*rec):
		return StateUnknown
	}
	return StateRetryable
}

// isInDoubtAfterCrash reports whether claimExpiredLease would treat the outcome of the crashed attempt as unknown. It
// modifies only its own copy of the record.
func isInDoubtAfterCrash(rec store.Record) bool {
	return !rerunAllowed(&rec) || markInDoubtAfterCrash(&rec).HasUnknownOutcome()
}

func stateOfRetryable(rec *store.Record) State {
	switch {
	case rec.HasUnknownOutcome() && rec.UnknownEffect != store.UnknownEffectResolved:
		return StateUnknown
	case isExhausted(rec):
		return StateExhausted
	}
	return StateRetryable
}

// isExhausted reports whether a retryable record has used up its attempts and has neither run again nor been granted a
// retry since then.
func isExhausted(rec *store.Record) bool {
	if rec.Retry.ExhaustedMessageID != "" {
		return true
	}
	// Not every request has a message ID, so fall back on AttentionExhausted. That flag stays set after a redrive, so
	// also check that the operation has not run again or been granted a retry.
	hasRun := rec.Retry.Attempt > 0 || !rec.Retry.UnavailableSince.IsZero()
	retryAllowed := rec.Retry.FirstAttemptAt.IsZero()
	return rec.Attention.Reasons&store.AttentionExhausted != 0 && !hasRun && !retryAllowed
}

func stateOfEnded(rec *store.Record) State {
	switch {
	case rec.State == store.StateCompleted && rec.Role == store.RoleProduce:
		return StateEnqueued
	case AllStepsDeclined(rec):
		return StateDeclined
	case rec.State == store.StateCompleted:
		return StateCompleted
	case rec.Partial():
		return StatePartial
	case rec.State == store.StateTerminated:
		return StateTerminated
	}
	return StateFailed
}

// EndsAttempt reports whether the named event, with outcome o, ended or resolved an unsuccessful attempt. Callers
// cannot always tell from a change of state, because an operation can remain unknown while it is being retried.
func EndsAttempt(event string, o outcome.Outcome) bool {
	switch event {
	case ReleaseClaim{}.Name(), FailPermanently{}.Name(), MarkUnknown{}.Name(), Resolve{}.Name():
		return o == outcome.Applied || o == outcome.Exhausted || o == outcome.Unknown
	}
	return false
}
