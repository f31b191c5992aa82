package telemetry

import (
	"cmp"
	"context"
	"encoding/hex"
	"strings"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/queue"
)

type deliverySpanKey struct{}

// deliverySpan holds the tracing state of one delivery.
type deliverySpan struct {
	startedAt time.Time
	span      trace.Span
	lastError atomic.Value // the text of the handler's last error
}

// startSpan starts the span for a delivery. It continues the message's trace, if any, unless NewRootSpans is set.
func (t *Telemetry) startSpan(ctx context.Context, m *queue.Message) context.Context {
	opts := []trace.SpanStartOption{
		trace.WithSpanKind(trace.SpanKindConsumer), trace.WithAttributes(t.messagingAttrs...),
	}
	msgCtx := t.cfg.Propagator.Extract(ctx, messageTraceCarrier{m})
	parent := trace.SpanContextFromContext(msgCtx)
	hasParent := parent.IsValid() && parent.IsRemote()
	if hasParent {
		opts = append(opts, trace.WithLinks(trace.Link{SpanContext: parent}))
	}
	if hasParent && !t.cfg.NewRootSpans {
		ctx = msgCtx
	} else { // Don't join the trace that started the worker, because that trace would grow forever.
		opts = append(opts, trace.WithNewRoot())
	}
	d := &deliverySpan{startedAt: time.Now()}
	name := "process"
	if t.cfg.Destination != "" {
		name += " " + t.cfg.Destination
	}
	ctx, d.span = t.tracer.Start(ctx, name, opts...)
	if d.span.IsRecording() {
		d.span.SetAttributes(semconv.MessagingOperationTypeProcess, semconv.MessagingMessageID(m.ID),
			attribute.Int("claimonce.receive_count", m.ReceiveCount))
	}
	return context.WithValue(ctx, deliverySpanKey{}, d)
}

// recordSpanError adds a handler's error to the current span. A span can collect several errors, because during an
// outage the worker retries a message in memory, within the same delivery.
func recordSpanError(ctx context.Context, text string) {
	trace.SpanFromContext(ctx).AddEvent("exception", trace.WithAttributes(semconv.ExceptionMessage(text)))
	if d, ok := ctx.Value(deliverySpanKey{}).(*deliverySpan); ok {
		d.lastError.Store(text)
	}
}

// end records the delivery's outcome and ends the span. It omits the text of e.Err because a decoding error could quote
// the message body.
func (d *deliverySpan) end(e consumer.Event, l seriesLabels, elapsed time.Duration) {
	if !d.span.IsRecording() {
		d.span.End()
		return
	}
	defer d.span.End(trace.WithTimestamp(d.startedAt.Add(elapsed)))
	d.span.SetAttributes(
		operationKey.String(l.operation), dispositionKey.String(l.disposition), outcomeKey.String(l.outcome),
		attribute.Bool("claimonce.skipped", e.Skipped),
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
		text, _ := d.lastError.Load().(string)
		d.span.SetStatus(codes.Error, cmp.Or(text, kind))
	}
}

// formatTraceparent returns the W3C traceparent of ctx, which is stored in the operation's record so that the span of a
// later duplicate can link to the original run. It returns "" for an unsampled trace, which would only waste space in
// the record.
func formatTraceparent(ctx context.Context) string {
	s := trace.SpanContextFromContext(ctx)
	if !s.IsValid() || !s.IsSampled() {
		return ""
	}
	return "00-" + s.TraceID().String() + "-" + s.SpanID().String() + "-01"
}

// parseTraceparent is the inverse of formatTraceparent. Any other text yields an invalid span context.
func parseTraceparent(traceparent string) trace.SpanContext {
	parts := strings.Split(traceparent, "-")
	if len(parts) != 4 {
		return trace.SpanContext{}
	}
	traceID, err := trace.TraceIDFromHex(parts[1])
	if err != nil {
		return trace.SpanContext{}
	}
	spanID, err := trace.SpanIDFromHex(parts[2])
	if err != nil {
		return trace.SpanContext{}
	}
	flags, err := hex.DecodeString(parts[3])
	if err != nil || len(flags) != 1 {
		return trace.SpanContext{}
	}
	return trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: traceID, SpanID: spanID, TraceFlags: trace.TraceFlags(flags[0]), Remote: true,
	})
}

// messageTraceCarrier gives read-only access to a message's attributes.
type messageTraceCarrier struct{ m *queue.Message }

// Get implements [propagation.TextMapCarrier].
func (c messageTraceCarrier) Get(name string) string {
	v, _, err := c.m.Attribute(name)
	if err != nil { // Treat an ambiguous or binary attribute as missing.
		return ""
	}
	return v
}

// Set implements [propagation.TextMapCarrier].
func (messageTraceCarrier) Set(string, string) {}

// Keys implements [propagation.TextMapCarrier].
func (c messageTraceCarrier) Keys() []string {
	names := make([]string, len(c.m.Attributes))
	for i, a := range c.m.Attributes {
		names[i] = a.Name
	}
	return names
}
