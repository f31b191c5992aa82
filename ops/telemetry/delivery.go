package telemetry

import (
	"context"
	"errors"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/queue"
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
	took := min(time.Since(d.began), e.Duration) // The event leaves out an ack that waited for its batch.
	if e.Ran {                                   // count only messages that reached the application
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
