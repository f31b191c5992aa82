package service

import (
	"context"
	"testing"

	"go.opentelemetry.io/otel"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestEnqueuedInvoiceIsSent(t *testing.T) {
	t.Parallel()
	const queueURL = "https://sqs.test/invoices" // On Kafka, use the topic.
	sender := &consumertest.Sender{}
	if err := enqueueInvoice(t.Context(), sender, queueURL, "request-1"); err != nil {
		t.Fatal(err)
	}
	status := consumertest.New(t).Run(config(sendInvoice), sender.Messages(queueURL)...)
	if status != consumertest.Completed {
		t.Errorf("got %s, want completed", status)
	}
}

func TestHandlerGetsTheCorrelationIDAndTheTrace(t *testing.T) {
	t.Parallel()
	otel.SetTracerProvider(sdktrace.NewTracerProvider())
	var gotID, gotTrace string
	sent := &consumertest.Sender{}
	sender, cfg := instrument(sent, config(func(ctx context.Context, _ Invoice) (err error) {
		gotTrace = trace.SpanContextFromContext(ctx).TraceID().String()
		gotID, _, err = consumer.MessageFromContext(ctx).Attribute("Correlation-Id")
		return err
	}))
	ctx, span := otel.Tracer("shop").Start(t.Context(), "checkout")
	defer span.End()
	basetest.Must(t, enqueueInvoice(ctx, sender, "invoices", "request-1"))
	consumertest.New(t).Run(cfg, sent.Messages("invoices")...)
	basetest.WantEqual(t, "the correlation ID", gotID, "request-1")
	basetest.WantEqual(t, "the trace", gotTrace, span.SpanContext().TraceID().String())
}
