package decision

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

var (
	errAnonymous = errors.New("an operator's decision needs who decides and a reason")
	errNoResend  = errors.New("say in Resend who sends the message again: nothing else will run it")
)

// Resolve records the outcome of an operation that is unknown, abandoned or retryable, or completes a failed one.
// It costs one write.
// to is StateCompleted, StateFailed or StateRetryable. res may be nil; its Outgoing messages are stored to be sent.
func Resolve(
	ctx context.Context, l *dedupe.Ledger, seen store.Record, who, reason string, to store.State, res *dedupe.Result,
) (store.Record, error) {
	return resolve(ctx, l, seen, rules.Resolve{To: to, Result: res, Reason: reason, Operator: who})
}

func resolve(ctx context.Context, l *dedupe.Ledger, seen store.Record, e rules.Resolve) (store.Record, error) {
	e.NewOwner = rand.Text()
	err := errAnonymous
	if e.Operator != "" && e.Reason != "" {
		e.Result, err = keepAnswer(ctx, engine.LedgerOf(l), seen, e.NewOwner, e.Result)
	}
	if err != nil {
		return store.Record{}, &engine.Error{Op: e.Name(), Key: seen.Key, Err: err}
	}
	return engine.LedgerOf(l).Apply(ctx, seen, e)
}

// Override allows a retry, or forgets, dismisses, corrects or imports a record. It costs one write.
// Operator and Reason are required. Allow-retry and forget also need Resend.
func Override(ctx context.Context, l *dedupe.Ledger, seen store.Record, o rules.Override) (store.Record, error) {
	o.NewOwner = rand.Text()
	var err error
	switch {
	case o.Resend == "" && (o.Action == rules.ActionAllowRetry || o.Action == rules.ActionForget):
		err = errNoResend
	case o.Operator == "" || o.Reason == "":
		err = errAnonymous
	case o.Action == rules.ActionCorrect && o.Result != nil:
		o.Result, err = keepCorrection(ctx, engine.LedgerOf(l), seen, o)
	}
	if err != nil {
		return store.Record{}, &engine.Error{Op: o.Name(), Key: seen.Key, Err: err}
	}
	return engine.LedgerOf(l).Apply(ctx, seen, o)
}

// Preview returns the record that a [rules.Resolve] or a [rules.Override] would write now, or the rules' refusal.
// It calls neither the store nor the Observe callback.
func Preview(l *dedupe.Ledger, seen store.Record, ev rules.Event) (store.Record, error) {
	if err := seen.Validate(); err != nil {
		return seen, &engine.Error{Op: ev.Name(), Key: seen.Key, Err: err}
	}
	d := engine.LedgerOf(l).Rules().Step(&seen, ev, engine.LedgerOf(l).Now())
	if err := d.Err(); err != nil {
		return seen, &engine.Error{Op: ev.Name(), Key: seen.Key, Err: err}
	}
	return *d.Next, nil
}

// keepAnswer prepares a result and its messages for the store.
func keepAnswer(
	ctx context.Context, l *engine.Ledger, rec store.Record, writer string, res *dedupe.Result,
) (_ *dedupe.Result, err error) {
	if res == nil {
		return nil, nil
	}
	given := *res
	given.Outgoing, err = l.Append(ctx, rec, nil, res.Outgoing...)
	if err != nil {
		return nil, err
	}
	return new(l.Keep(ctx, rec, writer, given)), nil
}

// keepCorrection prepares the new result for the store. It fails if the body would be lost or lose its seal.
func keepCorrection(
	ctx context.Context, l *engine.Ledger, rec store.Record, o rules.Override,
) (*dedupe.Result, error) {
	if KeeperOf(l).LosesSeal(rec) {
		return nil, fmt.Errorf("%w %s: its result is sealed; correct it from a program that has the Codec",
			dedupe.ErrNotAllowed, rec.State)
	}
	kept := l.Keep(ctx, rec, o.NewOwner, *o.Result)
	if kept.Omitted != o.Result.Omitted {
		return nil, fmt.Errorf("the new result cannot be stored (%s); check MaxResult, Blobs and Codec", kept.Omitted)
	}
	return &kept, nil
}

// KeeperOf returns the ledger's Keeper, or one that only compresses. Use it only to read: a decision must not store a
// format that the workers cannot read.
func KeeperOf(l *engine.Ledger) engine.Keeper {
	if own := l.Config().Results; own != nil {
		return own
	}
	compressing, _ := results.New(results.Config{}) // Only a Codec can be wrong.
	return engine.KeeperOf(compressing)
}

// The consequences of decisions, as sentences. Advice and previews use the same words.
const (
	ThenCompleted = "Until the record expires, duplicates are answered from it and nothing runs again."
	thenSkipped   = "The handler never runs again, so every step that it has not reached is skipped."
	ThenFinished  = "The step never runs again. The handler goes on after it at the next delivery."
	ThenFailed    = "Duplicates get the failure until the record expires."
	ThenForgotten = "The next message or request with this key runs, even with different content."
	ThenDismissed = "It leaves the attention list. It still runs if its message arrives."
	ThenDropped   = "Its outgoing messages are never sent."
	ThenRedriven  = "Redrive it: the message goes back to the queue and runs."
)

// ThenResolved is the consequence of completing a whole operation.
func ThenResolved(rec store.Record) string {
	if MayHaveStepsLeft(rec) {
		return thenSkipped
	}
	return ThenCompleted
}

// ThenRetryable is the consequence of allowing a retry.
func ThenRetryable(rec store.Record) string {
	then := "The next message or request with this key runs."
	switch {
	case DeclinedAfterDoubt(rec):
		return "The step counts as declined. At the next delivery the handler gets the decline, and may compensate."
	case RetryableWithoutEffect(rec):
		then = "The next message or request with this key runs with new provider keys."
	}
	if rec.HalfDone() {
		then += " Finished steps don't run again."
	}
	if rec.Fingerprint == "" { // See rules.TooOld.
		then += " One that was older than the window when this record was made does not run."
	}
	return then
}

// MayBeReordered warns whoever lets an operation run that its handler has given up.
const MayBeReordered = "The customer may have been told, and may have ordered again under a new key."

// EarlierRun warns whoever looks at an operation that has failed after an allow-retry or a forget.
const EarlierRun = "An earlier run may have taken effect: only the audit trail still knows."
