package engine

import (
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A Fate says what the record means for the message that asked for the operation.
// A consumer and dedupe.Do share it, and each adds its own delays.
type Fate uint8

// The fates. The zero value keeps the message.
const (
	FateRetry      Fate = iota // the record is retryable, so the message must come back
	FateBusy                   // another attempt is running
	FatePending                // the outcome is unknown, and a reconciler may find it out
	FateUnrecorded             // the outcome was not recorded, or another worker owns the operation now
	FateDone                   // the operation took effect, now or earlier

	// These fates are final: the message becomes a dead letter.

	FateFailed     // the operation failed for good
	FateDeclined   // it was declined, but an earlier attempt may have taken effect; only a person can tell
	FateExhausted  // its attempts are used up
	FateKeyReuse   // the key belongs to another request
	FateSharedName // the record belongs to an HTTP route or a producer
)

// Final reports whether a retry cannot help until a person acts.
func (f Fate) Final() bool { return f >= FateFailed }

// Fate is for an answer without an operation to run.
func (a *Answer) Fate() Fate {
	switch a.Outcome { //nolint:exhaustive // A refused claim is retried, which is always safe.
	case rules.OutcomeReplay:
		return FateDone
	case rules.OutcomeBusy:
		return FateBusy
	case rules.OutcomePending:
		return fateOfUnknown(&a.Record)
	case rules.OutcomeFailed:
		return FateFailed
	case rules.OutcomeExhausted:
		return FateExhausted
	case rules.OutcomeMismatch:
		if a.otherRole {
			return FateSharedName
		}
		return FateKeyReuse
	}
	return FateRetry
}

// Fate is for the message whose handler has run.
func (r *Report) Fate() Fate {
	switch {
	case r.Err != nil:
		return FateUnrecorded
	case r.State == store.StateCompleted:
		return FateDone
	case r.Outcome == rules.OutcomeExhausted && r.Event == (rules.Fail{}).Name():
		return FateDeclined
	case r.Outcome == rules.OutcomeExhausted:
		return FateExhausted
	case r.State == store.StateFailed:
		return FateFailed
	case r.State == store.StateUnknown:
		return fateOfUnknown(&r.Record)
	case r.State == store.StateRetryable:
		return FateRetry
	}
	return FateUnrecorded
}

func fateOfUnknown(rec *store.Record) Fate {
	if rec.NeedsAttention&store.AttentionDeclined != 0 { // No reconciler will answer.
		return FateDeclined
	}
	return FatePending
}
