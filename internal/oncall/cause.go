package oncall

import (
	"time"

	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A Cause says why an operation waits.
type Cause uint8

// The causes, the most harmful first.
const (
	CauseUnknown   Cause = iota // Nobody knows whether it took effect.
	CauseAbandoned              // Its worker's lease has ended without an outcome.
	CauseHalfDone               // A step took effect, a doubt is answered, and the rest waits for a delivery.
	CauseExhausted              // Its attempts are used up, or no message came for the next one.
	CauseRefused                // The provider has refused it for four hours. It is still retried.
	CauseUnsent                 // It took effect, but its outgoing messages are not sent.
	CauseRetryable              // It may run again, but its message may be a dead letter.
	CauseAsking                 // It became unknown within the last hour, and a reconciler has taken it.
	CauseRetrying               // It is on the attention list, but runs again or is about to.
	CauseNone                   // It is running normally, or has ended.
)

// NeedsPerson reports whether the operation may wait forever unless a person acts.
func (c Cause) NeedsPerson() bool { return c < CauseAsking }

// reconcilerGrace stops a reconciler that never gets an answer from hiding an unknown outcome.
const reconcilerGrace = time.Hour

func causeOf(rec store.Record, r rules.Rules, now time.Time) Cause {
	running, waited := rec.State == store.StateInProgress, now.Sub(rec.AttentionAt)
	switch {
	case rec.State == store.StateUnknown && now.Before(rec.TakenUntil) && waited < reconcilerGrace:
		return CauseAsking
	case rec.State == store.StateUnknown:
		return CauseUnknown
	case running && now.After(rec.LockedUntil.Add(r.SkewMargin)):
		return CauseAbandoned
	case rec.Undispatched():
		return CauseUnsent
	case rules.LongRefused(&rec, now):
		return CauseRefused
	case rec.NeedsAttention == 0:
		return CauseNone
	case running, !rec.RefusedSince.IsZero(), decision.AwaitsNextAttempt(rec, r, now):
		return CauseRetrying
	case rec.HalfDone() && rec.FirstAttemptAt.IsZero() && decision.HasMessage(rec): // It has not run since the answer.
		if decision.NoEffectLeft(rec) {
			return CauseRetryable
		}
		return CauseHalfDone
	case rec.NeedsAttention&store.AttentionExhausted != 0:
		return CauseExhausted
	}
	return CauseRetryable
}
