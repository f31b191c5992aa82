package producertest_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/credentials"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/iamtest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/admin/kafkaadmin"
	"github.com/claimonce/claimonce/ops/admin/sqsadmin"
	"github.com/claimonce/claimonce/ops/telemetry"
	"github.com/claimonce/claimonce/producer"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// A jobQueue is a queue or a topic, as its producer, its worker and its operator see it.
type jobQueue struct {
	to     string
	sender store.Sender
	source queue.Source
	admin  admin.Queue
}

func newSQSQueue(t *testing.T, name string) jobQueue {
	client := awssqs.New(awssqs.Options{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		BaseEndpoint: new("http://aws.invalid"), HTTPClient: awstest.New().Client(),
	})
	url := iamtest.CreateQueuesLikeTerraform(t, client, name)
	source, err := sqs.New(client, url, sqs.Config{})
	basetest.Must(t, err)
	sender := sqs.NewSender(sqs.SenderConfig{Client: client})
	return jobQueue{url, sender, source, sqsadmin.Queue{Client: client, URL: url}}
}

func newKafkaTopic(t *testing.T, retryTopic string) jobQueue {
	var network kfake.VirtualNetwork
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(9092), kfake.ListenFn(network.Listen),
		kfake.SeedTopics(1, "jobs", "jobs.dead", "jobs.retry"))
	basetest.Must(t, err)
	t.Cleanup(cluster.Close)
	return openKafkaTopic(t, "jobs", kafka.Config{
		Brokers: cluster.ListenAddrs(), Group: "shop", DeadLetter: "jobs.dead", Retry: retryTopic,
		Options: []kgo.Opt{kgo.Dialer(network.DialContext), kgo.DisableClientMetrics()},
	})
}

func openKafkaTopic(t *testing.T, topic string, cfg kafka.Config) jobQueue {
	sender := kafka.NewSender(kafka.SenderConfig{Brokers: cfg.Brokers, Options: cfg.Options})
	t.Cleanup(func() { _ = sender.Close(context.WithoutCancel(t.Context())) })
	return jobQueue{topic, sender, kafka.Topic(topic, cfg), kafkaadmin.Queue{Topic: topic, Config: cfg}}
}

// redrive waits for a dead letter, and sends it back.
func (q jobQueue) redrive(ctx context.Context, t *testing.T) {
	redriver, err := q.admin.OpenRedriver(ctx)
	basetest.Must(t, err)
	var dead []*queue.Message
	for len(dead) == 0 {
		dead, err = redriver.DeadLetters.Receive(ctx, 1)
		basetest.Must(t, err)
	}
	basetest.Must(t, redriver.Send(t.Context(), dead[0]))
	basetest.Must(t, redriver.DeadLetters.Close(t.Context()))
}

func TestEveryAttemptOfAJobHasItsTraceAndAttributes(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(*testing.T) jobQueue{
		"standard":    func(t *testing.T) jobQueue { return newSQSQueue(t, "jobs") },
		"FIFO":        func(t *testing.T) jobQueue { return newSQSQueue(t, "jobs.fifo") },
		"Kafka":       func(t *testing.T) jobQueue { return newKafkaTopic(t, "") },
		"retry topic": func(t *testing.T) jobQueue { return newKafkaTopic(t, "jobs.retry") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { keepsTraceAndAttributes(t, open(t), time.Minute) })
		})
	}
}

// keepsTraceAndAttributes enqueues a job that uses all ten attributes of an SQS message. The job is dead-lettered
// twice, after two attempts each time, and then succeeds.
func keepsTraceAndAttributes(t *testing.T, q jobQueue, retryAfter time.Duration) {
	const attempts = 5
	traces := sdktrace.NewTracerProvider()
	tel, err := telemetry.New(telemetry.Config{System: "test", TracerProvider: traces})
	basetest.Must(t, err)
	ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute+10*retryAfter)
	var worker sync.WaitGroup
	defer worker.Wait()
	defer stop()

	seen := make(chan string, attempts)
	cfg := tel.InstrumentConsumer(consumer.Config{
		Operation: "mail", Source: q.source, Store: memstore.New(), Recovery: dedupe.AtLeastOnce(), MaxAttempts: 2,
		Tenant: consumer.TenantAttribute("Tenant"), Logger: slog.New(slog.DiscardHandler),
		Handler: consumer.Job(func(ctx context.Context, _ int) error {
			seen <- describeAttempt(ctx)
			if len(seen) < attempts {
				return dedupe.RetryAfter(errors.New("busy"), retryAfter)
			}
			stop()
			return nil
		}),
	})
	spanCtx, span := traces.Tracer("shop").Start(withTraceState(ctx, t), "checkout")
	basetest.Must(t, producer.Enqueue(spanCtx, tel.InstrumentSender(q.sender), q.to, producer.Job[int]{
		Key: "k", Operation: "mail", Tenant: "acme",
		Attributes: map[string]string{"a": "1", "b": `"2"`, "c": "<3>", "d": "fünf"},
	}))
	span.End()
	worker.Go(func() { _ = consumer.Run(ctx, cfg) }) // If it fails, attempts are missing.
	q.redrive(ctx, t)
	q.redrive(ctx, t)
	worker.Wait()

	basetest.WantEqual(t, "attempts", len(seen), attempts)
	want := fmt.Sprint(span.SpanContext().TraceID(), ` vendor=1 1 "2" <3> fünf acme`)
	for range len(seen) {
		basetest.WantEqual(t, "the attempt's trace and attributes", <-seen, want)
	}
}

// withTraceState continues a remote trace that has a tracestate, which takes an attribute of its own.
func withTraceState(ctx context.Context, t *testing.T) context.Context {
	state, err := trace.ParseTraceState("vendor=1")
	basetest.Must(t, err)
	return trace.ContextWithRemoteSpanContext(ctx, trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: trace.TraceID{1}, SpanID: trace.SpanID{2}, TraceFlags: trace.FlagsSampled, TraceState: state,
	}))
}

func describeAttempt(ctx context.Context) string {
	span := trace.SpanContextFromContext(ctx)
	words := []string{span.TraceID().String(), span.TraceState().String()}
	for _, name := range []string{"a", "b", "c", "d", "Tenant"} {
		value, _, _ := consumer.MessageFromContext(ctx).Attribute(name)
		words = append(words, value)
	}
	return strings.Join(words, " ")
}
