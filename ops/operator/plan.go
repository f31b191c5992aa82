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
	// A failed record counts too, because a person may have declared that failure.
	CanPayAgain bool

	NeedsResend       bool // the message is gone, so the decision must say who sends it again
	NeedsSecondEffect bool // the operation took effect, so the decision must confirm a second effect

	// Redelivery estimates the longest wait for the message, unless it is a dead letter. It is 0 if none is expected.
	Redelivery time.Duration
}

// Plan previews a decision. It makes no call, and only the Verb is required.
// Its error wraps [dedupe.ErrRefused] if the rules forbid the decision, and is [ErrChanged] for another Revision.
func (d *Desk) Plan(rec store.Record, dec Decision) (Plan, error) {
	if dec.Revision != "" && dec.Revision != rec.Revision {
		return Plan{}, ErrChanged
	}
	dec.By.Name = "preview" // The rules treat a decision without a name as a reconciler's.
	ev := dec.event(rec)
	if _, ok := ev.(rules.Resolve); ok && decision.Finished(rec) {
		return Plan{}, fmt.Errorf("%w %s: its outcome is known; to correct a completed operation, resolve it with "+
			"a result; only release or forget lets it run again",
			dedupe.ErrRefused, rec.State)
	}
	next, err := decision.Preview(d.Ledger, rec, ev)
	if err != nil {
		return Plan{}, err
	}
	p := Plan{
		Before: rec, After: next, Then: consequence(dec.Verb, rec), Warning: warning(dec, rec),
		CanPayAgain: decision.CanPayAgain(rec, next), NeedsResend: dec.Verb == VerbForget,
	}
	if dec.Verb == VerbRelease {
		p.NeedsResend, p.NeedsSecondEffect = decision.OutcomeKnown(rec), rec.State == store.StateCompleted
		p.Redelivery = redelivery(rec, d.ledger().Now())
	}
	return p, nil
}

func consequence(verb Verb, rec store.Record) string {
	if verb == VerbDismiss && rec.Undispatched() {
		return decision.ThenDropped
	}
	if verb == VerbRelease && decision.ReleasedWithoutEffect(rec) {
		return decision.ThenNewKeys
	}
	return map[Verb]string{
		VerbResolve: decision.ThenCompleted, VerbRelease: decision.ThenReleased, VerbFail: decision.ThenFailed,
		VerbForget: decision.ThenForgotten, VerbDismiss: decision.ThenDismissed, VerbRedrive: decision.ThenRedriven,
	}[verb]
}

func warning(dec Decision, rec store.Record) string {
	switch verb := dec.Verb; {
	case verb == VerbRelease && decision.ReleasedWithoutEffect(rec):
		return "Its handler reported that no attempt had an effect. If that is wrong, new keys cause a second one."
	case verb == VerbRelease && !decision.Finished(rec):
		return "Make sure that no request to the provider is still in flight. It could cause a second effect."
	case verb == VerbFail:
		return "Make sure that no request to the provider is still in flight. It could still take effect. " +
			"A client may now pay under a new key, and this key can run again once its record has expired."
	case verb == VerbDismiss && rec.MayHaveEffect:
		return "An earlier attempt may have taken effect. Once the record has expired, nothing shows that."
	case verb == VerbResolve && dec.Result == nil:
		return "Duplicates get no result, and the handler's outgoing messages are not sent."
	case rec.State == store.StateFailed:
		return "A failed operation runs again with new provider keys. Make sure that it had no effect."
	case rec.State != store.StateCompleted:
		return ""
	case verb == VerbResolve:
		return "This replaces the stored result and drops its headers."
	case verb == VerbDismiss:
		return fmt.Sprintf("This drops its unsent messages (%d).", rec.Outgoing)
	}
	return "IT TOOK EFFECT ALREADY. The next run causes a second effect."
}

// redelivery assumes a consumer's default back-off: a message waits as long again as it has waited so far.
func redelivery(rec store.Record, now time.Time) time.Duration {
	if decision.OutcomeKnown(rec) || !decision.HasMessage(rec) {
		return 0
	}
	since := rec.ClaimedAt
	if rec.State == store.StateUnknown {
		since = decision.WaitingSince(rec)
	}
	wait := min(max(now.Sub(since), 30*time.Second), time.Hour)
	return (wait + wait/10).Round(time.Second)
}
