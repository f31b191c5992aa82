package operator

import (
	"cmp"
	"context"
	"fmt"
	"strings"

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
	VerbForget     Verb = "forget"      // A different request may use its key. It must not be in doubt or half done.
	VerbDismiss    Verb = "dismiss"     // Nobody needs to watch it, or to send its outgoing messages.
)

// An Actor says who acts, and why.
type Actor struct{ Name, Reason string }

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

// ErrIncomplete ("the decision is incomplete") means that a required field is empty. The error's text names the field.
var ErrIncomplete = decision.ErrIncomplete

// An UnauditedError means that a decision stands, but the entry with its outcome was not stored. The trail has the
// entry from before the decision. Get it with errors.AsType[*operator.UnauditedError]. It is a struct with these
// fields:
//
//	Entry audit.Entry // the missing entry
//	Err   error       // the trail's error, which Unwrap returns
type UnauditedError = decision.UnauditedError

// Decide stores an audit entry, writes the decision, and stores a second entry with the outcome.
// It returns the new record.
//
// The decision holds only for the record that the person saw. Further refusals by the provider don't count as a change,
// unless the operation is in doubt or an attempt is running. Noticing that costs a read.
//
// The record is unchanged after [ErrIncomplete], [dedupe.ErrRefused] and [store.ErrConflict].
// The decision stands after an [UnauditedError]. After any other error, load the record to see what happened.
func (d *Desk) Decide(ctx context.Context, rec store.Record, dec Decision) (store.Record, error) {
	plan, err := d.Plan(rec, dec)
	if err = cmp.Or(err, dec.check(plan)); err != nil {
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
	case blank(dec.By.Reason):
		return fmt.Errorf("%w: give a reason", ErrIncomplete)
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
		e.Happened, e.ID = true, dec.ProviderID
		return e
	case VerbResolve:
		if dec.Result == nil || rec.State != store.StateCompleted {
			return resolve(store.StateCompleted, dec.Result)
		}
		o.Action, o.Result = rules.ActionCorrect, new(*dec.Result)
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
	return rules.RefusedPlain(&rec) && !decision.Refused(rec)
}
