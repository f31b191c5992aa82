package telemetry

import (
	"context"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/reasons"
	"github.com/claimonce/claimonce/queue"
)

// beginAtZero creates the series of rare events and of ratios in advance.
// Prometheus needs two readings for an increase, so it would miss the event that creates a counter.
func (t *Telemetry) beginAtZero(ctx context.Context, h *consumer.Health) {
	for operation := range h.Operations {
		if operation != "" {
			t.beginOperationAtZero(ctx, operation)
		}
	}
	for _, reason := range []string{deadletter.UnknownOperation, deadletter.MalformedBody} {
		t.count.deadLetters.Add(ctx, 0, t.of(labels{operation: noRoute, reason: reason}).add...)
	}
}

func (t *Telemetry) beginOperationAtZero(ctx context.Context, operation string) {
	for _, kind := range []string{
		leaseAbandoned, leaseLost, outcomeUnknown, contradicted, effectByLostOwner, nothingBegun, forsaken,
		longRefused, handlerPanicked, outgoingUnsent, reconcilerGaveUp, reconcilerHangs, reconcilerScanLate,
	} {
		t.count.incidents.Add(ctx, 0, t.of(labels{operation: operation, kind: kind}).add...)
	}
	for _, reason := range reasons.All() {
		t.count.deadLetters.Add(ctx, 0, t.of(labels{operation: operation, reason: reason}).add...)
	}
	for _, usual := range []struct {
		outcome     dedupe.Outcome
		disposition queue.Disposition
	}{
		{dedupe.OutcomeClaimed, queue.Acked},
		{dedupe.OutcomeReplay, queue.Acked},
		{dedupe.OutcomeBusy, queue.Nacked},
		{dedupe.OutcomePending, queue.Nacked},
		{dedupe.OutcomeFailed, queue.DeadLettered},
		{dedupe.OutcomeMismatch, queue.DeadLettered},
		{dedupe.OutcomeExhausted, queue.DeadLettered},
	} {
		l := labels{operation: operation, outcome: usual.outcome.String(), disposition: usual.disposition.String()}
		t.count.deliveries.Add(ctx, 0, t.of(l).add...)
	}
}
