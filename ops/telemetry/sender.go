package telemetry

import (
	"context"
	"maps"
	"slices"

	"go.opentelemetry.io/otel/propagation"

	"github.com/claimonce/claimonce/store"
)

// InstrumentSender returns a sender that adds the caller's trace context to each message, so that every attempt of a
// job joins the trace in which it was enqueued. It creates no span of its own, and returns nil if sender is nil.
//
//	sender := tel.InstrumentSender(sqs.NewSender(sqs.SenderConfig{}))
//	err := producer.Enqueue(ctx, sender, queueURL, job)
//
// A message's own attributes take precedence. A job always has room for the attributes of a W3C trace, unless it is at
// the size limit. If the trace context does not fit, the message is sent with only its traceparent, or else without it.
//
// [Telemetry.InstrumentConsumer] and [Telemetry.InstrumentDedupe] already instrument the sender for outbox messages.
func (t *Telemetry) InstrumentSender(sender store.Sender) store.Sender {
	if sender == nil {
		return nil
	}
	return tracingSender{sender, t.cfg.Propagator}
}

type tracingSender struct {
	store.Sender

	propagator propagation.TextMapPropagator
}

// Send implements [store.Sender].
func (s tracingSender) Send(ctx context.Context, batch store.OutboxBatch) error {
	carrier := propagation.MapCarrier{}
	s.propagator.Inject(ctx, carrier)
	if len(carrier) == 0 {
		return s.Sender.Send(ctx, batch)
	}
	traced := batch
	traced.Messages = slices.Clone(batch.Messages)
	for i, m := range batch.Messages {
		traced.Messages[i] = withTrace(m, carrier)
	}
	if s.Validate(traced) != nil { // One full message must not cost the others their trace.
		for i, m := range batch.Messages {
			traced.Messages[i] = s.withTraceThatFits(batch, m, carrier)
		}
	}
	return s.Sender.Send(ctx, traced)
}

// withTraceThatFits adds as much of the trace context to m, a message of batch, as the broker accepts.
func (s tracingSender) withTraceThatFits(
	batch store.OutboxBatch, m store.OutboxMessage, carrier map[string]string,
) store.OutboxMessage {
	parentOnly := maps.Clone(carrier)
	maps.DeleteFunc(parentOnly, func(name, _ string) bool { return name != "traceparent" })
	for _, fields := range []map[string]string{carrier, parentOnly} {
		batch.Messages = []store.OutboxMessage{withTrace(m, fields)}
		if s.Validate(batch) == nil {
			return batch.Messages[0]
		}
	}
	return m
}

func withTrace(m store.OutboxMessage, fields map[string]string) store.OutboxMessage {
	attributes := maps.Clone(fields)
	maps.Copy(attributes, m.Attributes)
	m.Attributes = attributes
	return m
}
