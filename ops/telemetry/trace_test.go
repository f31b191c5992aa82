package telemetry_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/ops/telemetry"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// The traceparent headers of two attempts by a producer to send the same idempotency key.
const (
	firstTrace  = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	secondTrace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
)

func traceID(parent string) string { return strings.Split(parent, "-")[1] }

func spanAttr(s sdktrace.ReadOnlySpan, name string) string {
	for _, a := range s.Attributes() {
		if string(a.Key) == name {
			return a.Value.String()
		}
	}
	return ""
}

// Duplicates share a key, but each message has its own trace. A duplicate's span therefore links to the span of the
// original run, even if that ran on another worker.
func TestDuplicatesAreLinkedToTheFirstRun(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, telemetry.Config{Destination: "refunds"})
		var inHandler trace.SpanContext
		h.queue.Send(message("k", `{"amount":1}`, "Traceparent", firstTrace))
		h.work(time.Second, func(ctx context.Context, _ *dedupe.Operation, _ refund) (string, error) {
			inHandler = trace.SpanContextFromContext(ctx)
			return "done", nil
		}, consumer.Config{})
		h.queue.Send(message("k", `{"amount":1}`, "traceparent", secondTrace))
		h.work(time.Second, done, consumer.Config{}) // The duplicate goes to a new worker.
		spans := h.spansOf("k")
		if len(spans) != 2 {
			t.Fatalf("got %d spans for the key, want one per delivery", len(spans))
		}
		first, second := spans[0], spans[1]
		got := first.SpanContext().TraceID().String()
		if got != traceID(firstTrace) || first.Name() != "process refunds" ||
			first.SpanKind() != trace.SpanKindConsumer {
			t.Errorf("first run: got span %s (kind %v) in trace %s, want a consumer span in the message's trace",
				first.Name(), first.SpanKind(), got)
		}
		if inHandler.SpanID() != first.SpanContext().SpanID() {
			t.Error("the handler did not run under the span of its delivery")
		}
		if got := second.SpanContext().TraceID().String(); got != traceID(secondTrace) {
			t.Errorf("the duplicate is in trace %s, want the trace of its own message", got)
		}
		linked := false
		for _, l := range second.Links() {
			linked = linked || l.SpanContext.SpanID() == first.SpanContext().SpanID() &&
				l.SpanContext.TraceID() == first.SpanContext().TraceID()
		}
		if !linked || spanAttr(second, "claimonce.skipped") != "true" {
			t.Errorf("the duplicate's links are %v, want the first run's span", second.Links())
		}
	})
}

// A message that has a trace ID but no idempotency key is rejected.
func TestTraceIDIsNotUsedAsKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, telemetry.Config{})
		h.queue.Send(message("", `{"amount":1}`, "traceparent", firstTrace))
		h.work(time.Second, done, consumer.Config{})
		if dead := h.queue.DeadLetters(); len(dead) != 1 || dead[0].Settlement.Reason != deadletter.MissingKey {
			t.Errorf("got %+v, want one dead letter with reason MissingKey", dead)
		}
	})
}

// If the message has no trace context or NewRootSpans is set, each delivery starts a new trace, regardless of the
// context in which the worker was started.
func TestNewRootSpansStartsATracePerDelivery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, telemetry.Config{NewRootSpans: true})
		h.queue.Send(message("a", `{"amount":1}`, "traceparent", firstTrace), message("b", `{"amount":1}`))
		h.work(time.Second, done, consumer.Config{})
		a, b := h.spansOf("a")[0], h.spansOf("b")[0]
		if a.Parent().IsValid() || b.Parent().IsValid() || a.SpanContext().TraceID() == b.SpanContext().TraceID() {
			t.Errorf("got parents %v and %v, want none", a.Parent(), b.Parent())
		}
		if l := a.Links(); len(l) != 1 || l[0].SpanContext.TraceID().String() != traceID(firstTrace) {
			t.Errorf("got links %v, want a link to the message's trace", l)
		}
	})
}

func TestSpanRecordsEveryHandlerError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, telemetry.Config{})
		h.queue.Send(message("k", `{"amount":1}`))
		errs := []error{dedupe.Unavailable(errors.New("down")), dedupe.Permanent(errors.New("no such user"))}
		h.work(time.Minute, func(context.Context, *dedupe.Operation, refund) (_ string, err error) {
			err, errs = errs[0], errs[1:]
			return "", err
		}, consumer.Config{})
		span, got := h.spansOf("k")[0], ""
		for _, e := range span.Events() {
			if e.Name == "exception" {
				got += e.Attributes[0].Value.AsString() + "; "
			}
		}
		if got, want := got+span.Status().Description, "down; no such user; no such user"; got != want {
			t.Errorf("got exceptions and status %q, want %q", got, want)
		}
	})
}

// Keys may contain personal data, so spans must not include them. With RedactErrors, the same goes for error messages.
func TestSpansHoldNoSecrets(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, telemetry.Config{})
		h.queue.Send(message("secret-key", `{"amount":1}`))
		h.work(100*time.Millisecond, func(context.Context, *dedupe.Operation, refund) (string, error) {
			return "", dedupe.Permanent(errors.New("secret-card"))
		}, consumer.Config{Recovery: dedupe.AtMostOnce(), Dedupe: dedupe.Config{RedactErrors: true}})
		s := h.spansOf("secret-key")
		if len(s) == 0 || s[0].Status().Code != codes.Error || spanAttr(s[0], "error.type") != deadletter.Failed {
			t.Fatalf("got %v, want a span with error type %s", s, deadletter.Failed)
		}
		for _, span := range s {
			text := span.Status().Description
			for _, a := range span.Attributes() {
				text += " " + a.Value.String()
			}
			for _, e := range span.Events() {
				for _, a := range e.Attributes {
					text += " " + a.Value.String()
				}
			}
			if strings.Contains(text, "secret") {
				t.Errorf("span contains a secret: %s", text)
			}
		}
	})
}

// When Do is called without a consumer, the link is added to the caller's span.
func TestDoLinksDuplicateToFirstCall(t *testing.T) {
	t.Parallel()
	h := newHarness(t, telemetry.Config{})
	client, err := dedupe.NewClient(h.store, h.InstrumentDedupe(dedupe.Config{}))
	if err != nil {
		t.Fatal(err)
	}
	var ids []trace.SpanID
	for range 2 {
		ctx, span := h.tracer.Start(t.Context(), "request")
		ids = append(ids, span.SpanContext().SpanID())
		_, err := dedupe.Do(ctx, client, dedupe.Key{Operation: operation, ID: "k"}, []byte(`{"amount":1}`),
			dedupe.AtLeastOnce(), func(context.Context, *dedupe.Operation) (string, error) {
				return "done", nil
			})
		if err != nil {
			t.Fatal(err)
		}
		span.End()
	}
	links := h.spans.Ended()[1].Links()
	if len(links) != 1 || links[0].SpanContext.SpanID() != ids[0] {
		t.Errorf("the second call's links are %v, want the first call's span", links)
	}
}

// limitedSender is a sender that, like SQS, rejects messages with more than ten attributes.
type limitedSender struct{ sent *[]dedupe.OutboxMessage }

func (limitedSender) Describe() store.SenderCapabilities { return store.SenderCapabilities{} }

func (limitedSender) Validate(batch store.OutboxBatch) error {
	for _, m := range batch.Messages {
		if len(m.Attributes) > 10 {
			return errors.New("too many attributes")
		}
	}
	return nil
}

func (s limitedSender) Send(_ context.Context, batch store.OutboxBatch) error {
	*s.sent = append(*s.sent, batch.Messages...)
	return nil
}

// An outbox message continues the operation's trace unless it has no room for another attribute. It gets its own ID.
func TestOutboxMessagesCarryTheTrace(t *testing.T) {
	t.Parallel()
	full := map[string]string{}
	for name := range strings.SplitSeq("a b c d e f g h i j", " ") {
		full[name] = name
	}
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, telemetry.Config{})
		var sent []dedupe.OutboxMessage
		h.queue.Send(message("k", `{"amount":1}`, "traceparent", firstTrace))
		h.work(time.Second, func(ctx context.Context, op *dedupe.Operation, _ refund) (string, error) {
			return "done", errors.Join(outbox.Send(ctx, op, dedupe.OutboxMessage{To: "a"}),
				outbox.Send(ctx, op, dedupe.OutboxMessage{
					To: "b", Attributes: map[string]string{"traceparent": "mine"},
				}))
		}, consumer.Config{Dedupe: dedupe.Config{Sender: limitedSender{&sent}}})
		h.queue.Send(message("full", `{"amount":1}`, "traceparent", firstTrace))
		h.work(time.Second, func(ctx context.Context, op *dedupe.Operation, _ refund) (string, error) {
			return "done", outbox.Send(ctx, op, dedupe.OutboxMessage{To: "c", Attributes: full})
		}, consumer.Config{Dedupe: dedupe.Config{Sender: limitedSender{&sent}}})
		if len(sent) != 3 {
			t.Fatalf("%d messages were sent, want 3", len(sent))
		}
		if got := sent[0].Attributes["traceparent"]; !strings.Contains(got, traceID(firstTrace)) || sent[0].ID == "" {
			t.Errorf("first message: got traceparent %q, want the operation's trace", got)
		}
		if got := sent[1].Attributes["traceparent"]; got != "mine" {
			t.Errorf("second message: got traceparent %q, want the value set by the handler", got)
		}
		if got := len(sent[2].Attributes); got != 10 {
			t.Errorf("third message: got %d attributes, want the original 10", got)
		}
	})
}

func TestReplayedFailureSpanIsMarkedSkipped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, telemetry.Config{})
		for range 2 {
			h.queue.Send(message("k", `{"amount":1}`))
			h.work(time.Minute, func(context.Context, *dedupe.Operation, refund) (string, error) {
				return "", dedupe.Permanent(errors.New("declined"))
			}, consumer.Config{})
		}
		for i, want := range []bool{false, true} {
			got := h.spans.Ended()[i].Attributes()
			if !slices.Contains(got, attribute.Bool("claimonce.skipped", want)) {
				t.Errorf("got %v, want claimonce.skipped=%v", got, want)
			}
		}
	})
}

type loggingSender struct {
	store.Sender

	logger *slog.Logger
}

func (s *loggingSender) Describe() store.SenderCapabilities {
	return store.SenderCapabilities{
		InheritLogger:  func(l *slog.Logger) { s.logger = l },
		CheckAtStartup: func(context.Context) error { return dedupe.ErrMisconfigured },
	}
}

func TestTracedSenderInheritsTheLoggerAndIsChecked(t *testing.T) {
	t.Parallel()
	tel, err := telemetry.New(telemetry.Config{System: telemetry.SQS})
	if err != nil {
		t.Fatal(err)
	}
	var s loggingSender
	traced := tel.InstrumentConsumer(consumer.Config{Dedupe: dedupe.Config{Sender: &s}}).Dedupe.Sender.Describe()
	if err := traced.CheckAtStartup(t.Context()); !errors.Is(err, dedupe.ErrMisconfigured) {
		t.Errorf("got %v, want the error of the wrapped sender's check", err)
	}
	traced.InheritLogger(slog.New(slog.NewTextHandler(t.Output(), nil)))
	if s.logger == nil {
		t.Error("got no logger, want the consumer's")
	}
}
