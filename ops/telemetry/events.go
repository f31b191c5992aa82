package telemetry

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/logkey"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// delivered records the end of a delivery.
func (t *Telemetry) delivered(ctx context.Context, e consumer.Event) {
	l := labels{
		operation: operationLabel(e.Key.Operation), tenant: t.tenant(e.Key.Tenant),
		disposition: e.Disposition.String(), outcome: outcomeOf(e),
	}
	t.count.deliveries.Add(ctx, 1, t.of(l).add...)
	if e.Disposition == queue.DeadLettered {
		t.count.deadLetters.Add(ctx, 1, t.of(labels{operation: l.operation, reason: e.Reason}).add...)
	}
	if e.Limited {
		t.count.limited.Add(ctx, 1, t.of(labels{operation: l.operation, tenant: l.tenant}).add...)
	}
	t.count.consumed.Add(ctx, 1, t.of(labels{messaging: true, operation: l.operation}).add...)
	if e.Sent > 0 {
		t.count.sent.Add(ctx, int64(e.Sent), t.of(labels{operation: l.operation}).add...)
	}
	if e.Panicked {
		t.incident(ctx, l.operation, handlerPanicked)
	}
	if e.Unsent {
		t.incident(ctx, l.operation, outgoingUnsent)
	}
	d, ok := ctx.Value(deliveryKey{}).(*delivery)
	if !ok {
		return // the delivery was handed back or lost before it started
	}
	// The event's duration leaves out an ack that waited for its batch.
	took := min(time.Since(d.began), e.Duration)
	if e.Ran { // Only messages that reached the handler count as processed.
		of := labels{messaging: true, operation: l.operation, errorType: errorType(e)}
		t.count.process.Record(ctx, took.Seconds(), t.of(of).record...)
	}
	d.end(e, l, took)
}

// outcomeOf returns the label for the claim's outcome.
func outcomeOf(e consumer.Event) string {
	switch {
	case e.PathCheck:
		return "path_check"
	case e.Ignored:
		return "ignored"
	case e.Outcome == 0:
		return "none"
	}
	return e.Outcome.String()
}

// errorType returns one of a few fixed labels, never text from the application.
func errorType(e consumer.Event) string {
	switch {
	case e.Panicked:
		return "panic"
	case e.Reason != "":
		return e.Reason
	case e.Err == nil:
		return ""
	case errors.Is(e.Err, context.DeadlineExceeded):
		return "timeout"
	}
	return "_OTHER"
}

// Kinds of incidents: the values of claimonce.kind in claimonce.incidents. docs/operations.md has their runbooks.
const (
	leaseAbandoned     = "lease_abandoned"      // a lease expired without an outcome
	leaseLost          = "lease_lost"           // a running handler lost its lease
	outcomeUnknown     = "outcome_unknown"      // nobody knows whether it took effect
	contradicted       = "contradicted"         // an owner's outcome differs from the resolved one
	effectByLostOwner  = "effect_by_lost_owner" // a worker reported an effect after losing its lease
	nothingBegun       = "nothing_begun"        // completed without a step, under SameKey, LookUp or Void
	neverRedelivered   = "never_redelivered"    // an operation awaits a retry that has not come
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
	t.countDeclines(ctx, o)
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

func (t *Telemetry) countDeclines(ctx context.Context, o dedupe.Observation) {
	if o.Note&dedupe.NoteAbandoned != 0 { // If that worker has only stalled, it reports these steps too.
		return
	}
	l := labels{operation: o.Key.Operation}
	for _, step := range o.Steps {
		if step.State == store.StepDeclined {
			t.count.declinedSteps.Add(ctx, 1, t.of(l).add...)
		}
	}
	if o.Note&dedupe.NoteLastStepDeclined != 0 {
		t.count.declinedCompletions.Add(ctx, 1, t.of(l).add...)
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
		{dedupe.NoteNeverRedelivered, neverRedelivered},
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
	switch e.Kind { //nolint:exhaustive // The others are normal, or the ledger reports them too.
	case reconcile.KindGivenUp:
		t.incident(ctx, l.operation, reconcilerGaveUp)
	case reconcile.KindHung:
		t.incident(ctx, l.operation, reconcilerHangs)
	case reconcile.KindScanLate:
		t.incident(ctx, l.operation, reconcilerScanLate)
	}
}

// log writes an event for each change of state and each answered duplicate.
// Its field names must match package audit and docs/operations.md.
func (t *Telemetry) log(ctx context.Context, o dedupe.Observation) {
	replayed := o.Outcome == dedupe.OutcomeReplay || o.Outcome == dedupe.OutcomeFailed
	if t.cfg.Logger == nil || o.From == o.To && !replayed || !t.cfg.Logger.Enabled(ctx, slog.LevelInfo) {
		return
	}
	const mostAttrs = 14
	attrs := make([]slog.Attr, 0, mostAttrs)
	text := func(name, value string) {
		if value != "" {
			attrs = append(attrs, slog.String(name, value))
		}
	}
	text("operation", o.Key.Operation)
	attrs = append(attrs, logkey.Attr(o.Key, logkey.Raw(ctx)))
	text("fingerprint", o.Fingerprint)
	text("event", o.Event)
	text("from", o.From.String())
	text("to", o.To.String())
	text("outcome", o.Outcome.String())
	attrs = append(attrs, slog.Bool("replayed", replayed), slog.Int("attempt", o.Attempt))
	if o.Status != 0 {
		attrs = append(attrs, slog.Int("status", o.Status))
	}
	if o.Duration != 0 {
		attrs = append(attrs, slog.Int64("duration_ns", o.Duration.Nanoseconds()))
	}
	if s := trace.SpanContextFromContext(ctx); s.IsValid() {
		attrs = append(attrs,
			slog.String("trace_id", s.TraceID().String()), slog.String("span_id", s.SpanID().String()))
	}
	t.cfg.Logger.LogAttrs(ctx, slog.LevelInfo, "operation", attrs...)
}
