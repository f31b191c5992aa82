package telemetry_test

import (
	"fmt"
	"strings"
	"testing"

	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/propagation"

	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/ops/telemetry"
	"github.com/claimonce/claimonce/producer"
)

func TestEachJobGetsAsMuchOfTheTraceAsFits(t *testing.T) {
	t.Parallel()
	const url = "https://sqs.test/jobs"
	propagator := propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{})
	h, sent := newHarness(t, telemetry.Config{Propagator: propagator}), &consumertest.Sender{}
	members, err := baggage.Parse("user=ann")
	basetest.Must(t, err)
	ctx, span := h.tracer.Start(baggage.ContextWithBaggage(t.Context(), members), "checkout")
	defer span.End()

	full := map[string]string{"a": "1", "b": "1", "c": "1", "d": "1"}
	basetest.Must(t, producer.Enqueue(ctx, h.InstrumentSender(sent), url,
		producer.Job[string]{Key: "small", Tenant: "acme"},
		producer.Job[string]{Key: "all attributes", Attributes: full},
		producer.Job[string]{Key: "largest", Body: strings.Repeat("a", 1<<20-10<<10-len(`""`))}))
	var got []string
	for _, m := range sent.Messages(url) {
		parent, _, _ := m.Attribute("traceparent")
		_, hasBaggage, _ := m.Attribute("baggage")
		got = append(got, fmt.Sprint(strings.Contains(parent, span.SpanContext().SpanID().String()), hasBaggage))
	}
	basetest.WantEqual(t, "trace and baggage", strings.Join(got, ", "), "true true, true false, false false")
	basetest.WantEqual(t, "the caller's attributes", len(full), 4)
}

func TestJobOutsideASpanGetsNoTrace(t *testing.T) {
	t.Parallel()
	h, sent := newHarness(t, telemetry.Config{}), &consumertest.Sender{}
	basetest.Must(t, producer.Enqueue(t.Context(), h.InstrumentSender(sent), "jobs", producer.Job[int]{Key: "k"}))
	_, hasTrace, _ := sent.Messages("jobs")[0].Attribute("traceparent")
	basetest.WantEqual(t, "has a trace", hasTrace, false)
}
