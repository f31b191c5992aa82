package admin

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A Verb names an operator's action. Its value is the command's name and the Event of its audit entries.
type Verb string

// The verbs of a [Decision].
const (
	VerbCompleteStep Verb = "complete-step" // The interrupted step happened, with this id.
	VerbResolve      Verb = "resolve"       // All of it happened.
	VerbAllowRetry   Verb = "allow-retry"   // It did not happen, so run it.
	VerbTerminate    Verb = "terminate"     // It did not happen, so never run it.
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

// A Decision is an operator's change to one record. operator.Decision documents its fields.
type Decision struct {
	Verb     Verb
	By       Actor
	Revision string

	// For VerbCompleteStep.
	ProviderID   string
	NoProviderID bool

	// For VerbResolve.
	Result       *dedupe.Result
	SkipSteps    bool
	DropMessages bool

	Resend   string // for VerbAllowRetry
	Verified bool   // for VerbTerminate
}

// MaxProviderID is the longest id of a step, in bytes.
const MaxProviderID = rules.MaxStepID

// ErrIncomplete means that a required field is empty, or does not fit the others. The error's text names the field.
var ErrIncomplete = errors.New("the decision is incomplete")

// Decide stores an audit entry, writes the decision, and stores a second entry with the outcome.
// It returns the new record. operator.Client.Decide documents its errors.
func (c *Client) Decide(ctx context.Context, rec store.Record, dec Decision) (store.Record, error) {
	plan, err := c.Plan(rec, dec)
	if err != nil {
		return rec, err
	}
	if err := cmp.Or(dec.By.check(), dec.check(plan)); err != nil {
		return rec, err
	}
	if err := c.Announce(ctx, dec.By, string(dec.Verb), rec); err != nil {
		return rec, err
	}
	if rec, err = c.catchUp(ctx, rec); err != nil {
		return rec, err
	}
	return c.write(ctx, rec, dec.event(rec), string(dec.Verb), dec.By.Reason)
}

func (dec Decision) check(p Plan) error {
	switch {
	case dec.Revision == "" && p.Before.State != store.StateAbsent:
		return fmt.Errorf("%w: give the revision of the record that was shown", ErrIncomplete)
	case p.NeedsVerified && !dec.Verified:
		return fmt.Errorf("%w: %s; ask the provider, then set Verified", ErrIncomplete, WhyVerify(p.Before))
	case p.NeedsDropMessages && !dec.DropMessages:
		return fmt.Errorf("%w: it is completed already; to drop its unsent messages, set DropMessages", ErrIncomplete)
	case p.NeedsSkipSteps && !dec.SkipSteps:
		return fmt.Errorf("%w: this skips all further steps; set SkipSteps, or use VerbCompleteStep", ErrIncomplete)
	case dec.Verb == VerbCompleteStep && blank(dec.ProviderID) != dec.NoProviderID:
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
	switch dec.Verb { //nolint:exhaustive // A redrive is no decision.
	case VerbCompleteStep:
		e := resolve(store.StateRetryable, nil)
		e.Happened = true
		e.ID = dec.ProviderID
		return e
	case VerbResolve:
		if dec.DropMessages || dec.Result == nil && rec.Undispatched() {
			o.Action = rules.ActionDropMessages
			return o
		}
		if dec.Result == nil || rec.State != store.StateCompleted {
			return resolve(store.StateCompleted, dec.Result)
		}
		o.Action = rules.ActionCorrect
		o.Result = new(*dec.Result)
		if rec.Result != nil {
			o.Result.Status = cmp.Or(o.Result.Status, rec.Result.Status)
		}
	case VerbAllowRetry:
		if !outcomeKnown(rec) && !vouchesForSteps(rec) {
			return resolve(store.StateRetryable, nil)
		}
		o.Action = rules.ActionAllowRetry
	case VerbTerminate:
		if rec.State != store.StateAbsent {
			return resolve(store.StateTerminated, nil)
		}
		o.Action = rules.ActionImport
		o.Terminated = true
	}
	return o
}

// vouchesForSteps reports whether allowing a retry says that the deployed handler has the record's steps.
// A step that the provider has refused needs its answer first.
func vouchesForSteps(rec store.Record) bool {
	return rules.DisallowedPlain(&rec) && !declinedAfterDoubt(rec)
}

// ErrChanged means that the record is no longer the one that the operator saw.
var ErrChanged = fmt.Errorf("%w: the record has changed since it was shown", store.ErrConflict)

// Revision names what an operator sees of a record. A decision holds for as long as this value stays the same.
//
// Usually it is the record's own revision, which any write changes. But a worker rewrites a refused operation every
// few seconds, so no operator could ever confirm a decision about it. Revision ignores those writes, because they say
// nothing new. An attempt that says more leaves a doubt or resets UnavailableSince, and so does every decision.
func Revision(rec store.Record) string {
	if rec.State == store.StateAbsent {
		return rec.State.String()
	}
	if !onlyRefused(rec) {
		return rec.Revision
	}
	// The clock may start again at the same millisecond, so the steps and the count of restarts are facts too.
	facts := fmt.Appendln(nil, rec.Key.StoreID(), rec.Retry.UnavailableSince.UnixMilli(), rec.Doubt, rec.Retry.Restarts)
	for _, step := range rec.Steps {
		facts = fmt.Appendln(facts, step.Name, step.State)
	}
	return fmt.Sprintf("%.16x", sha256.Sum256(facts))
}

// onlyRefused is false for a record in doubt. Each of its attempts may be the one that takes effect, and would make the
// provider's answer to the operator wrong.
func onlyRefused(rec store.Record) bool {
	return rec.State == store.StateRetryable && !rec.Retry.UnavailableSince.IsZero() && !UnsafeToRepeat(rec)
}

// catchUp returns the record to write a decision on. If only further refusals have rewritten the record, it returns
// the stored one. After any other change it returns seen, so that the write fails with a conflict.
func (c *Client) catchUp(ctx context.Context, seen store.Record) (store.Record, error) {
	if !onlyRefused(seen) {
		return seen, nil
	}
	stored, err := c.Ledger.Load(ctx, seen.Key)
	if err != nil || Revision(stored) != Revision(seen) {
		return seen, err
	}
	return stored, nil
}
