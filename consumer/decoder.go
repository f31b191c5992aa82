package consumer

import (
	"context"
	"fmt"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/fingerprint"
)

// failedDecoding stands in for the handler of a message that could not be decoded.
// The record then counts and bounds the attempts, as for any other failure.
func failedDecoding(err error) dedupe.Handler {
	return func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
		return dedupe.Result{}, dedupe.NotCommitted(fmt.Errorf("decoding the message: %w", err))
	}
}

// needsPayload reports whether a message that could not be decoded has no record to answer it.
func (r *run) needsPayload(h *held, req dedupe.Request) (bool, error) {
	// The JSON decoder depends on the body alone, so it has refused every earlier copy too.
	if req.Digest == "" || r.c.handler.format == fingerprint.JSON {
		return true, nil
	}
	rec, err := r.c.ledger.Load(h.valued(r.claims.context()), h.key)
	s := rec.State
	return s != dedupe.StateCompleted && s != dedupe.StateInProgress && s != dedupe.StateUnknown, err
}
