package admin

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// write applies an announced decision, which is a [rules.Resolve] or a [rules.Override], and audits its outcome.
// Call [Client.Announce] first: no record may change without an entry that says who changed it.
func (c *Client) write(
	ctx context.Context, rec store.Record, ev rules.Event, verb, reason string,
) (store.Record, error) {
	var unaudited error
	cfg := c.ledger().Config()
	cfg.Window = c.windowFor(rec)
	cfg.Observe = func(ctx context.Context, o engine.Observation) {
		o.Event = verb    // The rules have one event for several verbs.
		o.Reason = reason // The ledger has shortened it for the record.
		e := audit.EntryOf(dedupe.Observation(o))
		noteAnswer(&e, rec, ev)
		unaudited = auditOutcome(ctx, c.AuditSink, e)
	}
	ledger, err := engine.New(c.ledger().Store(), cfg)
	if err != nil {
		return rec, err
	}
	if e, ok := ev.(rules.Resolve); ok {
		rec, err = resolve(ctx, engine.As[dedupe.Ledger](ledger), rec, e)
	} else {
		o, _ := ev.(rules.Override)
		rec, err = Override(ctx, engine.As[dedupe.Ledger](ledger), rec, o)
	}
	return rec, cmp.Or(err, unaudited)
}

// windowFor returns the window for a write. A stored record knows its workers' window. A new one does not, so it must
// outlast the oldest message that any worker runs.
func (c *Client) windowFor(rec store.Record) time.Duration {
	window := c.ledger().Rules().Window
	if rec.State == store.StateAbsent {
		return max(window, rules.DefaultWindow)
	}
	return window
}

var errAnonymous = errors.New("an operator's decision needs who decides and a reason")

// Resolve records the outcome of an operation that is unknown, abandoned or retryable, or changes its end.
// It costs one write. It neither audits nor asks for confirmations, so it is only for tests and proofs.
// Tools use [Client.Decide].
//
// to is StateCompleted, StateTerminated or StateRetryable. res may be nil; its Outgoing messages are stored to be sent.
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

// Override allows a retry, drops messages, corrects a result or imports a key. It costs one write.
// Operator and Reason are required. Like [Resolve], it neither audits nor asks for confirmations.
func Override(ctx context.Context, l *dedupe.Ledger, seen store.Record, o rules.Override) (store.Record, error) {
	o.NewOwner = rand.Text()
	var err error
	switch {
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
	if keeperOf(l).LosesSeal(rec) {
		return nil, fmt.Errorf("%w %s: its result is sealed; correct it from a program that has the Codec",
			dedupe.ErrNotAllowed, rec.State)
	}
	kept := l.Keep(ctx, rec, o.NewOwner, *o.Result)
	if kept.Omitted != o.Result.Omitted {
		return nil, fmt.Errorf("the new result cannot be stored (%s); check MaxResult, Blobs and Codec", kept.Omitted)
	}
	return &kept, nil
}
