// Package unaudited writes an operator's decision to the store, without an audit entry and without asking for
// confirmations. Package triage adds both, so tools must use its Client instead. Only triage and tests may import this
// package.
package unaudited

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

var errMissingActor = errors.New("an operator's decision requires the operator's name and a reason")

// Resolve records the outcome of an operation or its interrupted step. It costs one write. Operator and Reason are
// required.
func Resolve(
	ctx context.Context, client *dedupe.Client, seen store.Record, e rules.Resolve,
) (store.Record, error) {
	e.NewOwner = rand.Text() // On a retryable or terminal record, this token fences off the last worker.
	err := errMissingActor
	if e.Operator != "" && e.Reason != "" {
		e.Result, err = encodeResult(ctx, engine.FromClient(client), seen, e.NewOwner, e.Result)
	}
	if err != nil {
		return store.Record{}, &engine.Error{Op: e.Name(), Key: seen.Key, Err: err}
	}
	return engine.FromClient(client).ApplyEvent(ctx, seen, e)
}

// Override allows a retry, drops messages, corrects a result or imports a key. It costs one write.
// Operator and Reason are required.
func Override(
	ctx context.Context, client *dedupe.Client, seen store.Record, o rules.OperatorOverride,
) (store.Record, error) {
	o.NewOwner = rand.Text()
	var err error
	switch {
	case o.Operator == "" || o.Reason == "":
		err = errMissingActor
	case o.Action == rules.ActionCorrectResult && o.Result != nil:
		o.Result, err = encodeCorrectedResult(ctx, engine.FromClient(client), seen, o)
	}
	if err != nil {
		return store.Record{}, &engine.Error{Op: o.Name(), Key: seen.Key, Err: err}
	}
	return engine.FromClient(client).ApplyEvent(ctx, seen, o)
}

// encodeResult prepares a result and its outbox messages for the store. owner is the decision's unique token.
func encodeResult(
	ctx context.Context, eng *engine.Engine, rec store.Record, owner string, res *dedupe.Result,
) (_ *dedupe.Result, err error) {
	if res == nil {
		return nil, nil
	}
	clone := *res
	clone.OutboxMessages, err = eng.AppendOutbox(ctx, rec, nil, res.OutboxMessages...)
	if err != nil {
		return nil, err
	}
	return prepareWholeResult(ctx, eng, rec, owner, clone)
}

// encodeCorrectedResult prepares an operator's replacement for the result of a completed record. It fails if the new
// body cannot be stored, or if it would replace an encrypted body with plaintext.
func encodeCorrectedResult(
	ctx context.Context, eng *engine.Engine, rec store.Record, o rules.OperatorOverride,
) (*dedupe.Result, error) {
	if ResultStorageOf(eng).WouldDropEncryption(rec) {
		return nil, fmt.Errorf("%w %s: its result is sealed; correct it from a program that has the Codec",
			dedupe.ErrNotAllowed, rules.StateOf(&rec, eng.Now()))
	}
	return prepareWholeResult(ctx, eng, rec, o.NewOwner, *o.Result)
}

// prepareWholeResult fails where [engine.Engine.PrepareResult] would drop the body. Unlike a worker, an operator can
// try again with a smaller result or none.
func prepareWholeResult(
	ctx context.Context, eng *engine.Engine, rec store.Record, owner string, res dedupe.Result,
) (*dedupe.Result, error) {
	prepared := eng.PrepareResult(ctx, rec, owner, res)
	if prepared.Omitted != res.Omitted {
		return nil, fmt.Errorf("nothing was changed, because the result cannot be stored (%s); "+
			"resolve the operation with a smaller result or none, or check MaxResultBytes, Blobs and Codec",
			prepared.Omitted)
	}
	return &prepared, nil
}

// ResultStorageOf returns the engine's result storage, falling back to one that supports only compression. Use it only
// for reading, because a decision must not store a result in a format that the workers cannot read.
func ResultStorageOf(eng *engine.Engine) engine.ResultStorage {
	if storage := eng.Config().Results; storage != nil {
		return storage
	}
	fallback, _ := results.New(results.Config{}) // New can fail only if a Codec is set.
	return engine.ResultStorageOf(fallback)
}
