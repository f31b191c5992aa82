package triage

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

// This file writes an operator's decision to the store. It goes through the same engine and state machine (package
// rules) as a worker's writes, so the write is conditional on the record that the caller has seen.

// writeDecision applies a decision and audits its outcome. ev is either a [rules.Resolve], which supplies the outcome
// of an operation or step, or a [rules.OperatorOverride] (see [ApplyOverride]). Call [Client.WriteIntentAuditEntry]
// first, because a record must never change without an audit entry showing who changed it.
func (c *Client) writeDecision(
	ctx context.Context, rec store.Record, ev rules.Event, action, reason string,
) (store.Record, error) {
	// A temporary engine makes the write, so that its Observe hook can store the audit entry for just this decision.
	var auditErr error
	cfg := c.engine().Config()
	cfg.Window = c.dedupeWindowFor(rec)
	cfg.Observe = func(ctx context.Context, t engine.Transition) {
		var steps []dedupe.StepReport
		for _, step := range t.Steps {
			steps = append(steps, dedupe.StepReport(step))
		}
		e := audit.EntryOf(dedupe.Transition{
			Event:  action, // Several actions share the same rules event.
			Reason: reason, // Use the full reason; the engine truncates the one in the record.

			Key: t.Key, Fingerprint: t.Fingerprint, From: dedupe.State(t.From), To: dedupe.State(t.To),
			Outcome: t.Outcome, Incident: t.Incident, Attempt: t.Attempt, Status: t.Status,
			Operator: t.Operator, Err: t.Err, Steps: steps,
		})
		if action == rules.ActionErase.String() { // The engine would report an expired record as newly created.
			e.From = e.To
		}
		addResolutionToAuditEntry(&e, rec, ev)
		auditErr = writeOutcomeAuditEntry(ctx, c.AuditSink, e)
	}
	eng, err := engine.New(c.engine().Store(), cfg)
	if err != nil {
		return rec, err
	}
	// A dedupe.Client is the public wrapper of an engine.
	if e, ok := ev.(rules.Resolve); ok {
		rec, err = writeResolution(ctx, engine.WrapOpaque[dedupe.Client](eng), rec, e)
	} else {
		o, _ := ev.(rules.OperatorOverride)
		rec, err = ApplyOverride(ctx, engine.WrapOpaque[dedupe.Client](eng), rec, o)
	}
	if errors.Is(err, context.Canceled) {
		err = fmt.Errorf("interrupted during the change, which may have been made, so inspect the record: %w", err)
	}
	return rec, cmp.Or(err, auditErr)
}

// dedupeWindowFor returns the deduplication window for a write, that is, how long the record is kept after the
// operation finishes. An existing record stores its workers' window, and the rules use the longer of the two. A record
// that an operator creates has no stored window, so it gets at least the default: if it expired while its message was
// still queued, that message would run.
func (c *Client) dedupeWindowFor(rec store.Record) time.Duration {
	window := c.engine().Rules().Window
	if rec.State == store.StateAbsent {
		return max(window, rules.DefaultWindow)
	}
	return window
}

var errMissingActor = errors.New("an operator's decision requires the operator's name and a reason")

// ResolveOutcome records the outcome of an operation that is unknown, retryable or past its lease, or overrides the
// outcome of a finished one. It costs one write. It skips auditing and confirmations, so it is only for tests. Tools
// use [Client.Decide].
//
// The target state must be StateCompleted, StateTerminated or StateRetryable. If res is not nil, its OutboxMessages are
// stored to be sent later.
func ResolveOutcome(
	ctx context.Context, client *dedupe.Client, seen store.Record, operator, reason string, to store.State,
	res *dedupe.Result,
) (store.Record, error) {
	return writeResolution(ctx, client, seen, rules.Resolve{To: to, Result: res, Reason: reason, Operator: operator})
}

func writeResolution(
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

// ApplyOverride allows a retry, drops messages, corrects a result or imports a key. It costs one write.
// Operator and Reason are required. Like [ResolveOutcome], it neither audits nor asks for confirmations.
func ApplyOverride(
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
	if resultStorageOf(eng).WouldDropEncryption(rec) {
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
