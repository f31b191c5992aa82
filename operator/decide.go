package operator

import (
	"context"
	"crypto/rand"
	"errors"

	"github.com/claimonce/claimonce/dedupe"
)

var (
	errAnonymous = errors.New("an operator's decision needs who decides and a reason")
	errNoResend  = errors.New("say in Resend who sends the message again: nothing else will run it")
)

// Resolve records the outcome of an operation that is unknown, abandoned or released. It costs one write.
// to is StateCompleted, StateFailed or StateReleased. res may be nil; its Outgoing messages are stored to be sent.
func Resolve(
	ctx context.Context, l *dedupe.Ledger, seen dedupe.Record, who, reason string, to dedupe.State, res *dedupe.Result,
) (dedupe.Record, error) {
	e := dedupe.Resolve{To: to, Reason: reason, Operator: who, NewOwner: rand.Text()}
	err := errAnonymous
	if who != "" && reason != "" {
		e.Result, err = l.KeepAnswer(ctx, seen, e.NewOwner, res, dedupe.Outbox{})
	}
	if err != nil {
		return dedupe.Record{}, &dedupe.Error{Op: e.Name(), Key: seen.Key, Err: err}
	}
	return l.Apply(ctx, seen, e)
}

// Override releases, forgets, dismisses or corrects a record. It costs one write.
// Operator and Reason are required. A release or a forget also needs Resend.
func Override(ctx context.Context, l *dedupe.Ledger, seen dedupe.Record, o dedupe.Override) (dedupe.Record, error) {
	o.NewOwner = rand.Text()
	var err error
	switch {
	case o.Resend == "" && o.Action != dedupe.ActionDismiss && o.Action != dedupe.ActionCorrect:
		err = errNoResend
	case o.Operator == "" || o.Reason == "":
		err = errAnonymous
	case o.Action == dedupe.ActionCorrect && o.Result != nil:
		o.Result, err = l.KeepCorrection(ctx, seen, o)
	}
	if err != nil {
		return dedupe.Record{}, &dedupe.Error{Op: o.Name(), Key: seen.Key, Err: err}
	}
	return l.Apply(ctx, seen, o)
}

// Preview returns the record that a [dedupe.Resolve] or a [dedupe.Override] would write now, or the rules' refusal.
// It calls neither the store nor the Observe callback.
func Preview(l *dedupe.Ledger, seen dedupe.Record, ev dedupe.Event) (dedupe.Record, error) {
	if err := seen.Validate(); err != nil {
		return seen, &dedupe.Error{Op: ev.Name(), Key: seen.Key, Err: err}
	}
	d := l.Rules().Step(seen, ev, l.Now())
	if err := d.Refusal(); err != nil {
		return seen, &dedupe.Error{Op: ev.Name(), Key: seen.Key, Err: err}
	}
	return d.Next, nil
}
