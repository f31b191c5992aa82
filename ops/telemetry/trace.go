package telemetry

import (
	"cmp"
	"context"
	"encoding/hex"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

type deliveryKey struct{}

// delivery holds the tracing state of one delivery.
type delivery struct {
	began   time.Time
	span    trace.Span
	failure atomic.Value // the text of the handler's last error
}

// start begins a delivery's span in the trace of its message.
func (t *Telemetry) start(ctx context.Context, m *queue.Message) context.Context {
	opts := []trace.SpanStartOption{trace.WithSpanKind(trace.SpanKindConsumer), trace.WithAttributes(t.messaging...)}
	message := t.cfg.Propagator.Extract(ctx, carrier{m})
	from := trace.SpanContextFromContext(message)
	sent := from.IsValid() && from.IsRemote()
	if sent {
		opts = append(opts, trace.WithLinks(trace.Link{SpanContext: from}))
	}
	if sent && !t.cfg.NewTraces {
		ctx = message
	} else { // do not join the trace that started the worker, which would never end
		opts = append(opts, trace.WithNewRoot())
	}
	d := &delivery{began: time.Now()}
	name := "process"
	if t.cfg.Destination != "" {
		name += " " + t.cfg.Destination
	}
	ctx, d.span = t.tracer.Start(ctx, name, opts...)
	if d.span.IsRecording() {
		d.span.SetAttributes(semconv.MessagingOperationTypeProcess, semconv.MessagingMessageID(m.ID),
			attribute.Int("claimonce.receives", m.Receives))
	}
	return context.WithValue(ctx, deliveryKey{}, d)
}

// failed adds a handler's error to the current span. The span of a held message gets one for each attempt.
func failed(ctx context.Context, text string) {
	trace.SpanFromContext(ctx).AddEvent("exception", trace.WithAttributes(semconv.ExceptionMessage(text)))
	if d, ok := ctx.Value(deliveryKey{}).(*delivery); ok {
		d.failure.Store(text)
	}
}

// end records the delivery's outcome. It omits the text of e.Err, which may be a decoder's and quote the body.
func (d *delivery) end(e consumer.Event, l labels, took time.Duration) {
	if !d.span.IsRecording() {
		d.span.End()
		return
	}
	defer d.span.End(trace.WithTimestamp(d.began.Add(took)))
	d.span.SetAttributes(
		operationKey.String(l.operation), dispositionKey.String(l.disposition), outcomeKey.String(l.outcome),
		attribute.Bool("claimonce.replayed", e.Replayed),
	)
	if e.Key.ID != "" {
		d.span.SetAttributes(attribute.String("claimonce.key.hash", e.Key.Hash()))
	}
	if e.Key.Tenant != "" {
		d.span.SetAttributes(tenantKey.String(e.Key.Tenant))
	}
	if e.Reason != "" {
		d.span.SetAttributes(reasonKey.String(e.Reason))
	}
	if kind := errorType(e); kind != "" {
		d.span.SetAttributes(semconv.ErrorTypeKey.String(kind))
		text, _ := d.failure.Load().(string)
		d.span.SetStatus(codes.Error, cmp.Or(text, kind))
	}
}

// traceOf returns the W3C traceparent of ctx. It omits an unsampled trace, which would only take up room in the record.
func traceOf(ctx context.Context) string {
	s := trace.SpanContextFromContext(ctx)
	if !s.IsValid() || !s.IsSampled() {
		return ""
	}
	return "00-" + s.TraceID().String() + "-" + s.SpanID().String() + "-01"
}

// linkTo is the inverse of traceOf. Any other text yields an invalid span context.
func linkTo(name string) trace.SpanContext {
	parts := strings.Split(name, "-")
	if len(parts) != 4 {
		return trace.SpanContext{}
	}
	id, err := trace.TraceIDFromHex(parts[1])
	if err != nil {
		return trace.SpanContext{}
	}
	span, err := trace.SpanIDFromHex(parts[2])
	if err != nil {
		return trace.SpanContext{}
	}
	flags, err := hex.DecodeString(parts[3])
	if err != nil || len(flags) != 1 {
		return trace.SpanContext{}
	}
	return trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: id, SpanID: span, TraceFlags: trace.TraceFlags(flags[0]), Remote: true,
	})
}

// carrier gives read-only access to a message's attributes.
type carrier struct{ m *queue.Message }

// Get implements [propagation.TextMapCarrier].
func (c carrier) Get(name string) string {
	v, _, err := c.m.Attribute(name)
	if err != nil { // ambiguous or binary: no trace
		return ""
	}
	return v
}

// Set implements [propagation.TextMapCarrier].
func (carrier) Set(string, string) {}

// Keys implements [propagation.TextMapCarrier].
func (c carrier) Keys() []string {
	names := make([]string, len(c.m.Attributes))
	for i, a := range c.m.Attributes {
		names[i] = a.Name
	}
	return names
}

// sender adds the delivery's trace to outgoing messages. It does not change their keys.
type sender struct {
	store.Sender

	trace propagation.TextMapPropagator
}

func (t *Telemetry) sender(s store.Sender) store.Sender {
	if s == nil {
		return nil
	}
	return sender{s, t.cfg.Propagator}
}

// Send implements [store.Sender]. It omits the trace if that would break a limit, such as the ten attributes of SQS.
func (s sender) Send(ctx context.Context, d store.Dispatch) error {
	found := propagation.MapCarrier{}
	s.trace.Inject(ctx, found)
	if len(found) == 0 {
		return s.Sender.Send(ctx, d)
	}
	traced := d
	traced.Messages = slices.Clone(d.Messages)
	for i, m := range traced.Messages {
		all := maps.Clone(map[string]string(found))
		maps.Copy(all, m.Attributes) // the handler's attributes win
		traced.Messages[i].Attributes = all
	}
	if s.Check(traced) != nil {
		traced = d
	}
	return s.Sender.Send(ctx, traced)
}
