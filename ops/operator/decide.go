package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A Verb names an operator's action. Its value is the command's name and the Event of the first audit entry.
type Verb string

// The verbs.
const (
	VerbFinishStep Verb = "finish-step" // The interrupted step took effect, and the handler may go on.

	VerbResolve    Verb = "resolve"     // The whole operation is done, and its handler never runs again.
	VerbAllowRetry Verb = "allow-retry" // It had no effect beyond its finished steps, and may run again.
	VerbFail       Verb = "fail"        // It had no effect beyond its finished steps, and must never run.
	VerbForget     Verb = "forget"      // Any request may use its key, even a duplicate. This erases no personal data.
	VerbDismiss    Verb = "dismiss"     // Nobody needs to watch it, or to send its outgoing messages.
)

// An Actor says who acts, and why. Both go into the audit trail, and both are required.
type Actor struct{ Name, Reason string }

func (a Actor) check() error {
	switch {
	case blank(a.Reason):
		return fmt.Errorf("%w: give a reason", ErrIncomplete)
	case blank(a.Name):
		return fmt.Errorf("%w: say who decides", ErrIncomplete)
	}
	return nil
}

// A Decision is a person's change to one record.
type Decision struct {
	Verb     Verb
	By       Actor
	Revision string // the Revision of the record that the person saw

	Resend       string // who sends the message again, if the plan NeedsResend
	SecondEffect bool   // the person wants the effect twice, if the plan NeedsSecondEffect
	SkipSteps    bool   // the person wants no further step to run, if the plan NeedsSkipSteps

	// ProviderID is what the step would have returned, for [VerbFinishStep]. It has at most 256 bytes.
	// The handler and its later steps get it, so an empty one needs NoProviderID.
	ProviderID   string
	NoProviderID bool

	// Result is what duplicates get after [VerbResolve]. It is optional. For a completed record it is a correction.
	Result *dedupe.Result
}

// ErrIncomplete means that a required field is empty. The error's text names the field.
var ErrIncomplete = errors.New("the decision is incomplete")

// Decide stores an audit entry, writes the decision, and stores a second entry with the outcome.
// It returns the new record.
//
// The decision holds only for the record that the person saw. Further refusals by the provider don't count as a change,
// unless the operation is in doubt or an attempt is running. Noticing that costs a read.
//
// The record is unchanged after [ErrIncomplete], [dedupe.ErrNotAllowed] and [store.ErrConflict].
// The decision stands after an [audit.UnauditedError]. After any other error, load the record to see what happened.
func (d *Desk) Decide(ctx context.Context, rec store.Record, dec Decision) (store.Record, error) {
	plan, err := d.Plan(rec, dec)
	if err != nil {
		return rec, err
	}
	if err := cmp.Or(dec.By.check(), dec.check(plan)); err != nil {
		return rec, err
	}
	if err := decision.Announce(ctx, d.Trail, dec.By.Name, dec.By.Reason, string(dec.Verb), rec); err != nil {
		return rec, err
	}
	if rec, err = decision.CatchUp(ctx, d.ledger(), rec); err != nil {
		return rec, err
	}
	return decision.Write(ctx, d.ledger(), d.Trail, rec, dec.event(rec), dec.By.Reason)
}

func (dec Decision) check(p Plan) error {
	switch {
	case dec.Revision == "":
		return fmt.Errorf("%w: give the revision of the record that was shown", ErrIncomplete)
	case p.NeedsSecondEffect && !dec.SecondEffect:
		return fmt.Errorf("%w: it took effect already; confirm that you want a second effect", ErrIncomplete)
	case p.NeedsSkipSteps && !dec.SkipSteps:
		return fmt.Errorf("%w: this skips all further steps; set SkipSteps, or answer for one step with VerbFinishStep",
			ErrIncomplete)
	case dec.Verb == VerbFinishStep && blank(dec.ProviderID) != dec.NoProviderID:
		return fmt.Errorf("%w: set either ProviderID or NoProviderID, because later steps get that id", ErrIncomplete)
	case p.NeedsResend && blank(dec.Resend):
		return fmt.Errorf("%w: say who sends the message again", ErrIncomplete)
	}
	return nil
}

func blank(s string) bool { return strings.TrimSpace(s) == "" }

// event translates the decision for the rules. They refuse the empty Override that an unknown verb gives.
func (dec Decision) event(rec store.Record) rules.Event {
	resolve := func(to store.State, res *dedupe.Result) rules.Resolve {
		return rules.Resolve{To: to, Result: res, Operator: dec.By.Name, Reason: dec.By.Reason}
	}
	o := rules.Override{Operator: dec.By.Name, Reason: dec.By.Reason, Resend: dec.Resend}
	switch dec.Verb {
	case VerbFinishStep:
		e := resolve(store.StateRetryable, nil)
		e.Happened = true
		e.ID = dec.ProviderID
		return e
	case VerbResolve:
		if dec.Result == nil || rec.State != store.StateCompleted {
			return resolve(store.StateCompleted, dec.Result)
		}
		o.Action = rules.ActionCorrect
		o.Result = new(*dec.Result)
		if rec.Result != nil {
			o.Result.Status = cmp.Or(o.Result.Status, rec.Result.Status)
		}
	case VerbAllowRetry:
		if !decision.OutcomeKnown(rec) && !vouchesForSteps(rec) {
			return resolve(store.StateRetryable, nil)
		}
		o.Action = rules.ActionAllowRetry
	case VerbFail:
		return resolve(store.StateFailed, nil)
	case VerbForget:
		o.Action = rules.ActionForget
	case VerbDismiss:
		o.Action = rules.ActionDismiss
	}
	return o
}

// vouchesForSteps reports whether allowing a retry says that the deployed handler has the record's steps.
// A step that the provider has refused needs its answer first.
func vouchesForSteps(rec store.Record) bool {
	return rules.DisallowedPlain(&rec) && !decision.DeclinedAfterDoubt(rec)
}

// A Plan is the preview of a [Decision].
type Plan struct {
	Before, After store.Record
	Then          string // the consequence, as a sentence
	Warning       string // what to consider first; may be empty

	// CanPayAgain means that a second effect may follow this decision, now or later. Ask for a second person's approval
	// then. It is true if the operation can run again, and one of these holds:
	//   - It is in doubt, half done or completed.
	//   - It has failed. A person may have declared that failure wrongly.
	//   - It gets new downstream keys, which the provider cannot recognise.
	CanPayAgain bool

	NeedsResend       bool // the message is gone, so the decision must say who sends it again
	NeedsSecondEffect bool // the operation took effect, so the decision must confirm a second effect
	NeedsSkipSteps    bool // the handler may have steps left, so the decision must confirm that they never run

	// Redelivery estimates the longest wait for the message, unless it is a dead letter. It is 0 if none is expected.
	Redelivery time.Duration
}

// Plan previews a decision. It makes no call, and only the Verb is required.
// Its error wraps [dedupe.ErrNotAllowed] if the rules forbid the decision, or [store.ErrConflict] for another Revision.
func (d *Desk) Plan(rec store.Record, dec Decision) (Plan, error) {
	if dec.Revision != "" && dec.Revision != rec.Revision {
		return Plan{}, decision.ErrChanged
	}
	dec.By.Name = "preview" // The rules treat a decision without a name as a reconciler's.
	ev := dec.event(rec)
	if e, ok := ev.(rules.Resolve); ok && rec.Finished() && !rules.OverrulesFailure(&rec, e) {
		return Plan{}, fmt.Errorf("%w %s: its outcome is known; to correct a completed operation, resolve it with "+
			"a result; only allow-retry or forget lets it run again",
			dedupe.ErrNotAllowed, rec.State)
	}
	if dec.Verb == VerbForget && rec.InDoubt() { // The rules refuse it too, but cannot name the way out.
		return Plan{}, fmt.Errorf("%w %s: it is in doubt, so a corrected request could pay a second time. "+
			"Ask the provider. If it took effect, use finish-step or resolve. If not, use fail and then forget",
			dedupe.ErrNotAllowed, rec.State)
	}
	next, err := decision.Preview(d.Ledger, rec, ev)
	if err != nil {
		return Plan{}, err
	}
	p := Plan{
		Before: rec, After: next, Then: consequence(dec.Verb, rec),
		Warning:     warnings(dec, rec, next),
		CanPayAgain: decision.CanPayAgain(rec, next), NeedsResend: dec.Verb == VerbForget,
		NeedsSkipSteps: dec.Verb == VerbResolve && decision.MayHaveStepsLeft(rec),
		// Whatever the verb, only the completion keeps a duplicate from taking effect again.
		NeedsSecondEffect: rec.State == store.StateCompleted && next.State != store.StateCompleted,
	}
	if dec.Verb == VerbAllowRetry {
		p.NeedsResend = decision.OutcomeKnown(rec)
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
	const shortest, longest = 30 * time.Second, time.Hour
	wait := min(max(now.Sub(since), shortest), longest)
	jitter := wait / 10
	return (wait + jitter).Round(time.Second)
}

// stepsWarning says what a decision means for the steps that have finished, and for those that have not run.
func stepsWarning(verb Verb, rec store.Record) string {
	switch halfDone := decision.HalfDone(rec); {
	case verb == VerbResolve && decision.MayHaveStepsLeft(rec):
		return "Make sure that every step of the handler took effect, or was done by hand."
	case halfDone == "":
		return ""
	case verb == VerbFail:
		return halfDone + " Nothing undoes that, and a new key repeats it."
	case verb == VerbDismiss:
		return halfDone + " Once the record has expired, nothing shows that, and it can repeat."
	case verb == VerbAllowRetry:
		return halfDone + " The handler builds on that, so make sure that nobody has undone it."
	}
	return ""
}

// handlerWarning is for the one retry that lets a refused handler run over the steps of another.
func handlerWarning(verb Verb, rec store.Record) string {
	if verb != VerbAllowRetry || !vouchesForSteps(rec) {
		return ""
	}
	return "You vouch that the deployed handler still calls the same steps. If it does not, it repeats their effects."
}

// requestWarning is for a decision that ends an operation which waits for any request.
func requestWarning(verb Verb, rec store.Record) string {
	if verb != VerbResolve && verb != VerbFail || rec.Finished() || rec.Fingerprint != "" {
		return ""
	}
	return "Its record knows no request, so no request with this key runs afterwards, even a corrected one."
}

// earlierRunWarning is for an operation whose record has forgotten a run, because a person has let it run again.
func earlierRunWarning(verb Verb, rec store.Record) string {
	switch {
	case verb == VerbFail && rec.ReplyEpoch > 0 && rec.MayHaveEffect:
		return decision.EarlierRun +
			" If it did, and no further effect is owed, use resolve: a redrive of failed letters would repeat it."
	case (verb == VerbAllowRetry || verb == VerbForget) && rules.RerunFailed(&rec):
		return decision.EarlierRun
	}
	return ""
}

// unsentWarning is for every verb, because a new run drops the old result together with its messages.
func unsentWarning(before, after store.Record) string {
	if !before.Undispatched() || after.Undispatched() {
		return ""
	}
	return fmt.Sprintf("This drops its unsent messages (%d).", before.Outgoing)
}

// warnings joins all that a person should consider before a decision.
func warnings(dec Decision, rec, next store.Record) string {
	all := []string{
		stepsWarning(dec.Verb, rec), handlerWarning(dec.Verb, rec), earlierRunWarning(dec.Verb, rec),
		warning(dec, rec), requestWarning(dec.Verb, rec), unsentWarning(rec, next),
	}
	return strings.Join(slices.DeleteFunc(all, func(s string) bool { return s == "" }), " ")
}

func warning(dec Decision, rec store.Record) string {
	noEffect := "no effect"
	if rec.HalfDone() {
		noEffect = "no further effect"
	}
	switch verb := dec.Verb; {
	case verb == VerbFinishStep:
		return "Later steps get the id that you give, and you cannot correct it. Code outside steps runs again."
	case verb == VerbAllowRetry && decision.RetryableWithoutEffect(rec):
		return "The record says that it had " + noEffect + ". If that is wrong, new keys cause a second one."
	case verb == VerbAllowRetry && !rec.Finished():
		return "First check at the provider that it had " + noEffect + ". " +
			"Then make sure that no request is still in flight. Otherwise a retry can cause a second effect."
	case verb == VerbFail:
		return "Make sure that no request to the provider is still in flight. It could still take effect. " +
			"A client may now pay under a new key, and this key can run again once its record has expired."
	case verb == VerbDismiss && decision.InDoubt(rec):
		return "An earlier attempt may have taken effect. Once the record has expired, nothing shows that."
	case verb == VerbResolve && rec.State == store.StateFailed:
		return "The record says that it failed, and the customer may have been told so."
	case verb == VerbResolve && dec.Result == nil:
		return "Duplicates get no result, and the handler's outgoing messages are not sent."
	case rules.GivenUp(&rec):
		return "Its handler gave it up. " + decision.MayBeReordered + " Both would then take effect."
	case rec.State == store.StateFailed:
		return "A failed operation runs again with new provider keys. Make sure that it had " + noEffect + "."
	case rec.State != store.StateCompleted, verb == VerbDismiss:
		return ""
	case verb == VerbResolve:
		return "This replaces the stored result and drops its headers."
	}
	return "IT TOOK EFFECT ALREADY. The next run causes a second effect."
}
