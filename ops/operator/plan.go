package operator

import (
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A Plan is the preview of a [Decision].
type Plan struct {
	Before, After store.Record
	Then          string // the consequence, as a sentence
	Warning       string // what to consider first; may be empty

	// CanPayAgain means that the operation may have taken effect, and can run again after this decision, now or later.
	// A finished step counts as an effect. A failed record counts too,
	// because a person may have declared that failure. So do new keys for the provider, whatever the record shows.
	CanPayAgain bool

	NeedsResend       bool // the message is gone, so the decision must say who sends it again
	NeedsSecondEffect bool // the operation took effect, so the decision must confirm a second effect
	NeedsSkipSteps    bool // the handler may have steps left, so the decision must confirm that they never run

	// Redelivery estimates the longest wait for the message, unless it is a dead letter. It is 0 if none is expected.
	Redelivery time.Duration
}

// Plan previews a decision. It makes no call, and only the Verb is required.
// Its error wraps [dedupe.ErrRefused] if the rules forbid the decision, or [store.ErrConflict] for another Revision.
func (d *Desk) Plan(rec store.Record, dec Decision) (Plan, error) {
	if dec.Revision != "" && dec.Revision != rec.Revision {
		return Plan{}, decision.ErrChanged
	}
	dec.By.Name = "preview" // The rules treat a decision without a name as a reconciler's.
	ev := dec.event(rec)
	if e, ok := ev.(rules.Resolve); ok && rec.Finished() && !rules.OverrulesFailure(&rec, e) {
		return Plan{}, fmt.Errorf("%w %s: its outcome is known; to correct a completed operation, resolve it with "+
			"a result; only allow-retry or forget lets it run again",
			dedupe.ErrRefused, rec.State)
	}
	if dec.Verb == VerbForget && rec.InDoubt() { // The rules refuse it too, but cannot name the way out.
		return Plan{}, fmt.Errorf("%w %s: it is in doubt, so a corrected request could pay a second time. "+
			"Ask the provider. If it took effect, use finish-step or resolve. If not, use fail and then forget",
			dedupe.ErrRefused, rec.State)
	}
	next, err := decision.Preview(d.Ledger, rec, ev)
	if err != nil {
		return Plan{}, err
	}
	p := Plan{
		Before: rec, After: next, Then: consequence(dec.Verb, rec),
		Warning:     warnings(dec, rec),
		CanPayAgain: decision.CanPayAgain(rec, next), NeedsResend: dec.Verb == VerbForget,
		NeedsSkipSteps: dec.Verb == VerbResolve && decision.MayHaveStepsLeft(rec),
	}
	if dec.Verb == VerbAllowRetry {
		p.NeedsResend, p.NeedsSecondEffect = decision.OutcomeKnown(rec), rec.State == store.StateCompleted
	}
	if dec.Verb == VerbAllowRetry || dec.Verb == VerbFinishStep {
		p.Redelivery = redelivery(rec, d.ledger().Now())
	}
	return p, nil
}

func consequence(verb Verb, rec store.Record) string {
	if verb == VerbDismiss && rec.Undispatched() {
		return decision.ThenDropped
	}
	return map[Verb]string{
		VerbFinishStep: decision.ThenFinished, VerbResolve: decision.ThenResolved(rec),
		VerbAllowRetry: decision.ThenRetryable(rec), VerbFail: decision.ThenFailed, VerbForget: decision.ThenForgotten,
		VerbDismiss: decision.ThenDismissed,
	}[verb]
}

// redelivery assumes a consumer's default back-off: a message waits as long again as it has waited so far.
func redelivery(rec store.Record, now time.Time) time.Duration {
	if decision.OutcomeKnown(rec) || !decision.HasMessage(rec) {
		return 0
	}
	since := rec.ClaimedAt
	if rec.State == store.StateUnknown {
		since = decision.WaitingSince(rec, now)
	}
	wait := min(max(now.Sub(since), 30*time.Second), time.Hour)
	return (wait + wait/10).Round(time.Second)
}
