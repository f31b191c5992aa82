package engine

import (
	"context"
	"errors"

	"github.com/claimonce/claimonce/internal/outage"
	"github.com/claimonce/claimonce/internal/rules"
)

// This file tells package outage how each attempt went.

// Outages returns the watch for an operation in a reconcile group.
func (eng *Engine) Outages(operation, group string) outage.Watch {
	return eng.outages.Of(eng, operation, group)
}

func (op *Operation) outages() outage.Watch {
	return op.engine.Outages(op.key.Operation, op.claimedRecord.Recovery.ReconcileGroup)
}

// Pace returns the unit of the waits for a provider's search.
func (eng *Engine) Pace() rules.Pace { return rules.PaceOf(eng.cfg.Lease, eng.cfg.Recovery.MaxLatency) }

// noteSuccess keeps what a completed step shows about its provider.
func (op *Operation) noteSuccess(step string, sentRequest bool) {
	op.answeredKind = outage.StepKind(step)
	if !sentRequest {
		op.sentNoRequest.Store(true)
	} else if p := &op.engine.cfg.Recovery; op.callKind(step) == CallSearchedStep {
		op.outages().NoteSuccess(rules.Payment{Key: op.key, Step: step},
			outage.Lookup{ID: p.Lookups, MaxLatency: p.MaxLatency, MaxSearchLag: p.SearchLag(op.engine.cfg.Lease)})
	}
}

// countAttempt reports a finished attempt, unless its end says nothing about the provider.
func (op *Operation) countAttempt(ctx context.Context, r *RunResult) {
	eng, claimed := op.engine, op.claimedRecord
	if eng.cfg.Recovery.Lookups == nil || r.Err != nil || r.HandlerErr != nil && saysNothingOfProvider(r.HandlerErr) {
		return
	}
	attempt := outage.Attempt{
		Claimed: claimed, Ended: &r.Record, Unavailable: r.Unavailable, SentNoRequest: op.sentNoRequest.Load(),
	}
	op.outages().Count(ctx, attempt)
	// After a rename or a failover, the former group's other outcomes may be waiting for the result of this retry.
	if attempt.IsRetry() && op.previousGroup != claimed.Recovery.ReconcileGroup {
		eng.Outages(op.key.Operation, op.previousGroup).Count(ctx, attempt)
	}
}

func saysNothingOfProvider(err error) bool {
	_, interrupted := errors.AsType[*interruptedError](err)
	return interrupted || isPanic(err)
}
