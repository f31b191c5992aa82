package telemetry

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// Kinds of incidents: the values of claimonce.kind in claimonce.incidents. docs/operations.md has their runbooks.
const (
	leaseAbandoned     = "lease_abandoned"      // a lease expired without an outcome
	leaseLost          = "lease_lost"           // a running handler lost its lease
	outcomeUnknown     = "outcome_unknown"      // nobody knows whether it took effect
	contradicted       = "contradicted"         // an owner's outcome differs from the resolved one
	effectByLostOwner  = "effect_by_lost_owner" // a worker reported an effect after losing its lease
	nothingBegun       = "nothing_begun"        // completed without a step, under SameKey, LookUp or Void
	forsaken           = "forsaken"             // an operation awaits a retry that has not come
	longRefused        = "long_refused"         // the provider has refused an operation for four hours
	handlerPanicked    = "handler_panicked"
	outgoingUnsent     = "outgoing_unsent" // outgoing messages could not be sent and will be retried
	reconcilerGaveUp   = "reconciler_gave_up"
	reconcilerHangs    = "reconciler_hangs" // a question to the provider did not return in time
	reconcilerScanLate = "reconciler_scan_late"
)

func (t *Telemetry) incident(ctx context.Context, operation, kind string) {
	t.count.incidents.Add(ctx, 1, t.of(labels{operation: operation, kind: kind}).add...)
}

// decided records one decision of the ledger.
func (t *Telemetry) decided(ctx context.Context, o dedupe.Observation) {
	operation := o.Key.Operation
	if o.StoreTime > 0 {
		t.count.store.Record(ctx, o.StoreTime.Seconds(), t.of(labels{operation: operation, event: o.Event}).record...)
	}
	if o.Failure != "" {
		failed(ctx, o.Failure)
	}
	if o.Err != nil {
		t.count.storeErrors.Add(ctx, 1, t.of(labels{operation: operation, event: o.Event}).add...)
		return
	}
	outcome := o.Outcome.String()
	t.count.decisions.Add(ctx, 1, t.of(labels{
		operation: operation, tenant: t.tenant(o.Key.Tenant),
		event: o.Event, from: o.From.String(), to: o.To.String(), outcome: outcome,
	}).add...)
	for _, kind := range incidentsOf(o) {
		t.incident(ctx, operation, kind)
	}
	t.log(ctx, o)
	span := trace.SpanFromContext(ctx)
	if !span.IsRecording() {
		return
	}
	span.AddEvent("claimonce."+o.Event, trace.WithAttributes(
		fromKey.String(o.From.String()), toKey.String(o.To.String()), outcomeKey.String(outcome),
		attribute.Int("claimonce.attempt", o.Attempt),
	))
	if first := linkTo(o.Trace); repeats(o) && first.IsValid() && first.SpanID() != span.SpanContext().SpanID() {
		kind := attribute.String("claimonce.link", "first_run")
		span.AddLink(trace.Link{SpanContext: first, Attributes: []attribute.KeyValue{kind}})
	}
}

// repeats reports whether the observation is of a duplicate request.
func repeats(o dedupe.Observation) bool {
	return o.Event == (rules.Claim{}).Name() && o.Outcome != dedupe.OutcomeClaimed
}

// incidentsOf lists an observation's incidents. It does not allocate if there are none.
func incidentsOf(o dedupe.Observation) (kinds []string) {
	if o.To == store.StateUnknown && o.From != store.StateUnknown {
		kinds = append(kinds, outcomeUnknown)
	}
	if o.Outcome == dedupe.OutcomeLost && (o.Event == (rules.Renew{}).Name() || o.Event == (rules.Begin{}).Name()) {
		kinds = append(kinds, leaseLost)
	}
	if o.Note == 0 {
		return kinds
	}
	for _, n := range [...]struct {
		note dedupe.Note
		kind string
	}{
		{dedupe.NoteAbandoned, leaseAbandoned},
		{dedupe.NoteContradicted, contradicted},
		{dedupe.NoteEffectByLostOwner, effectByLostOwner},
		{dedupe.NoteNothingBegun, nothingBegun},
		{dedupe.NoteForsaken, forsaken},
		{dedupe.NoteLongRefused, longRefused},
	} {
		if o.Note&n.note != 0 {
			kinds = append(kinds, n.kind)
		}
	}
	return kinds
}

// reconciled records one event of the reconciler.
func (t *Telemetry) reconciled(ctx context.Context, e reconcile.Event) {
	l := labels{operation: e.Key.Operation, kind: string(e.Kind)}
	if e.Kind == reconcile.KindResolved {
		l.to = e.State.String()
	}
	t.count.reconciled.Add(ctx, 1, t.of(l).add...)
	if e.Took > 0 && e.Kind != reconcile.KindScanLate {
		t.count.questions.Record(ctx, e.Took.Seconds(), t.of(labels{operation: l.operation}).record...)
	}
	switch e.Kind { //nolint:exhaustive // the others are as it should be, or told by the ledger too
	case reconcile.KindGivenUp:
		t.incident(ctx, l.operation, reconcilerGaveUp)
	case reconcile.KindHung:
		t.incident(ctx, l.operation, reconcilerHangs)
	case reconcile.KindScanLate:
		t.incident(ctx, l.operation, reconcilerScanLate)
	}
}
