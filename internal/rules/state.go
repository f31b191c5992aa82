package rules

import (
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// A State is the state that users see: dedupe.State, which explains the values. No rule reads it.
type State string

// The states.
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

// StateOf derives the state that users see. It reads no setting, so that all tools agree. Expiry depends on a setting,
// so the caller passes an expired record as an absent one, as the engine's Load returns it.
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

// StateAsWritten is the state that the record had when it was written. Its lease, if any, was then live.
func StateAsWritten(rec *store.Record) State { return StateOf(rec, rec.Lease.LockedUntil) }

func stateOfClaimed(rec *store.Record, now time.Time) State {
	switch {
	case rec.HasUnknownOutcome(): // This is about an earlier attempt, and not the step that the owner has started.
		return StateUnknown
	case !now.After(rec.Lease.LockedUntil):
		return StateInProgress
	case isInDoubtAfterCrash(*rec):
		return StateUnknown
	}
	return StateRetryable
}

// isInDoubtAfterCrash says what claimExpiredLease would find. It changes only its copy of the record.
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

// isExhausted reports whether a retryable record has used up its attempts, and nothing has run or been allowed since.
func isExhausted(rec *store.Record) bool {
	if rec.Retry.ExhaustedMessageID != "" {
		return true
	}
	// Not every request has a message id. The flag outlasts a redrive, so look for signs of a later run or decision.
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

// EndsAttempt reports whether an event, given by its name, has ended or resolved an attempt that did not complete.
// The states do not show that for an operation that is retried while its outcome is unknown.
func EndsAttempt(event string, o outcome.Outcome) bool {
	switch event {
	case ReleaseClaim{}.Name(), FailPermanently{}.Name(), MarkUnknown{}.Name(), Resolve{}.Name():
		return o == outcome.Applied || o == outcome.Exhausted || o == outcome.Unknown
	}
	return false
}
