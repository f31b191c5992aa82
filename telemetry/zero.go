package telemetry

import (
	"context"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// beginAtZero makes the series of what is rare and matters, and those that ratios are made of. A Prometheus computes an increase between two readings:
// of a counter that appears with its first incident it would never see that one.
func (t *Telemetry) beginAtZero(ctx context.Context, operation string) {
	for _, kind := range []string{
		LeaseAbandoned, LeaseLost, OutcomeUnknown, Contradicted, EffectByLostOwner, NothingBegun, Forsaken, HandlerPanicked, OutgoingUnsent,
		ReconcilerGaveUp, ReconcilerHangs, ReconcilerScanLate,
	} {
		t.count.incidents.Add(ctx, 0, t.of(labels{operation: operation, kind: kind}).add...)
	}
	for _, reason := range deadletter.Reasons() {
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
