package triage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/unaudited"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// This file writes an operator's decision to the store. It goes through the same engine and state machine (package
// rules) as a worker's writes, so the write is conditional on the record that the caller has seen.

// writeDecision applies a decision and audits its outcome. ev is either a [rules.Resolve], which supplies the outcome
// of an operation or step, or a [rules.OperatorOverride] (see [unaudited.Override]). Call
// [Client.WriteIntentAuditEntry] first, because a record must never change without an audit entry showing who changed
// it.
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
		rec, err = unaudited.Resolve(ctx, engine.WrapOpaque[dedupe.Client](eng), rec, e)
	} else {
		o, _ := ev.(rules.OperatorOverride)
		rec, err = unaudited.Override(ctx, engine.WrapOpaque[dedupe.Client](eng), rec, o)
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
