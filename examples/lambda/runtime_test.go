package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/aws/aws-lambda-go/events"
	"github.com/aws/aws-lambda-go/lambda"
	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/claimonce/claimonce/adapters/onlambda"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/telemetry"
	"github.com/claimonce/claimonce/store/memstore"
)

// exporter is a metric.Exporter that counts the metrics it receives.
type exporter struct {
	metric.Exporter

	metrics int
}

func (*exporter) Temporality(metric.InstrumentKind) metricdata.Temporality {
	return metricdata.CumulativeTemporality
}
func (*exporter) Aggregation(metric.InstrumentKind) metric.Aggregation { return nil }
func (*exporter) ForceFlush(context.Context) error                     { return nil }
func (e *exporter) Export(_ context.Context, m *metricdata.ResourceMetrics) error {
	for _, scope := range m.ScopeMetrics {
		e.metrics += len(scope.Metrics)
	}
	return nil
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// refundEvent sends a refund to a new queue, receives it, and encodes it as a Lambda event using AWS's own types.
func refundEvent(ctx context.Context) (*sqs.Source, []byte) {
	client := awssqs.New(awssqs.Options{
		Region: "us-east-1", HTTPClient: awstest.New().Client(), BaseEndpoint: aws.String("http://aws.invalid"),
	})
	url := must(client.CreateQueue(ctx, &awssqs.CreateQueueInput{QueueName: aws.String("refunds")})).QueueUrl
	must(client.SendMessage(ctx, &awssqs.SendMessageInput{QueueUrl: url, MessageBody: aws.String(`{"order":"17"}`)}))
	m := must(client.ReceiveMessage(ctx, &awssqs.ReceiveMessageInput{QueueUrl: url})).Messages[0]
	dead := must(client.CreateQueue(ctx, &awssqs.CreateQueueInput{QueueName: aws.String("refunds-dead")})).QueueUrl
	source := must(sqs.New(client, *url, sqs.Config{DeadLetterURL: *dead}))
	return source, must(json.Marshal(events.SQSEvent{Records: []events.SQSMessage{{
		MessageId: *m.MessageId, ReceiptHandle: *m.ReceiptHandle, Body: *m.Body,
		EventSource: "aws:sqs", EventSourceARN: "arn:aws:sqs:us-east-1:000000000000:refunds",
		Attributes: map[string]string{"SentTimestamp": fmt.Sprint(time.Now().UnixMilli())},
		MessageAttributes: map[string]events.SQSMessageAttribute{
			"Idempotency-Key": {DataType: "String", StringValue: aws.String("order-17")},
		},
	}}}))
}

func TestLambdaRuntimeInvocationExportsTelemetry(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(&fakeBank{})
	defer server.Close()
	exported, spans := &exporter{}, tracetest.NewInMemoryExporter()
	meters := metric.NewMeterProvider(metric.WithReader(
		metric.NewPeriodicReader(exported, metric.WithInterval(time.Hour))))
	traces := trace.NewTracerProvider(trace.WithBatcher(spans, trace.WithBatchTimeout(time.Hour)))
	tel := must(telemetry.New(telemetry.Config{System: telemetry.SQS, MeterProvider: meters, TracerProvider: traces}))
	cfg := config(bank{url: server.URL}, time.Minute)
	source, event := refundEvent(t.Context())
	cfg.Source, cfg.Store = source, memstore.New()

	handler := onlambda.SQS(tel.InstrumentConsumer(cfg), meters.ForceFlush, traces.ForceFlush)
	response, err := lambda.NewHandler(handler).Invoke(t.Context(), event)
	if err != nil || string(response) != "null" { // With ReportBatchItemFailures, null means that no message failed.
		t.Errorf("got %s and %v, want null", response, err)
	}
	if n := len(spans.GetSpans()); n != 1 || exported.metrics == 0 {
		t.Errorf("got %d spans and %d metrics, want one span and some metrics", n, exported.metrics)
	}
}
