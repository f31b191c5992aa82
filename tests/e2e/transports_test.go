package e2e_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

const overSQS, overKafka = "SQS", "Kafka"

// dualTransport is a fixture with one SQS consumer and one Kafka consumer, which share a table and an operation name.
type dualTransport struct {
	*fakeAWS

	brokers []string
	options []kgo.Opt

	mu          sync.Mutex
	ran         map[string][]string // for each key, the transports on which the handler ran
	replayed    map[string][]string
	deadLetters []consumer.Event
}

func onSQSAndKafka(t *testing.T, f func(t *testing.T, b *dualTransport)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var network kfake.VirtualNetwork
		broker, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(9092), kfake.ListenFn(network.Listen),
			kfake.SeedTopics(4, "work"), kfake.SeedTopics(1, "dead"))
		if err != nil {
			t.Fatal(err)
		}
		defer broker.Close()
		f(t, &dualTransport{
			fakeAWS: newCloud(t, awstest.New(), "work"), brokers: broker.ListenAddrs(),
			options: []kgo.Opt{kgo.Dialer(network.DialContext), kgo.DisableClientMetrics()},
			ran:     map[string][]string{}, replayed: map[string][]string{},
		})
	})
}

// topic returns a new source for the Kafka topic.
func (b *dualTransport) topic() *kafka.Source {
	return kafka.Topic("work", kafka.Config{Brokers: b.brokers, Group: "g", DeadLetter: "dead", Options: b.options})
}

// start starts the SQS and Kafka consumers.
func (b *dualTransport) start(h consumer.Handler) (stop func()) {
	b.t.Helper()
	one, two := b.service(overSQS, b.source(), h), b.service(overKafka, b.topic(), h)
	elapse(10 * time.Second) // Wait for the partitions to be assigned.
	return func() {
		one.Stop()
		two.Stop()
	}
}

func (b *dualTransport) service(transport string, source queue.Source, h consumer.Handler) *worker {
	b.t.Helper()
	c, err := workertest.NewConsumer(workertest.Operation, source, b.records(), h, consumer.Config{
		Recovery: dedupe.AtMostOnce(),
		Observe: func(_ context.Context, e consumer.Event) {
			b.mu.Lock()
			defer b.mu.Unlock()
			switch {
			case e.Ran:
				b.ran[e.Key.ID] = append(b.ran[e.Key.ID], transport)
			case e.Skipped:
				b.replayed[e.Key.ID] = append(b.replayed[e.Key.ID], transport)
			case e.Disposition == queue.DeadLettered:
				b.deadLetters = append(b.deadLetters, e)
			}
		},
	})
	if err != nil {
		b.t.Fatal(err)
	}
	return workertest.StartWorker(b.t, c)
}

// toTopic sends one record for each key.
func (b *dualTransport) toTopic(body string, keys ...string) {
	b.t.Helper()
	producer, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(b.brokers...)}, b.options...)...)
	if err != nil {
		b.t.Fatal(err)
	}
	defer producer.Close()
	var records []*kgo.Record
	for _, key := range keys {
		records = append(records, &kgo.Record{
			Topic: "work", Key: []byte(key), Value: []byte(body),
			Headers: []kgo.RecordHeader{{Key: queue.DefaultKeyAttribute, Value: []byte(key)}},
		})
	}
	if err := producer.ProduceSync(b.t.Context(), records...).FirstErr(); err != nil {
		b.t.Fatal(err)
	}
}

func (b *dualTransport) toQueue(body string, keys ...string) {
	b.t.Helper()
	for _, key := range keys {
		b.sendKeyed(key, body)
	}
}

// An operation requested over both SQS and Kafka takes effect once. Whichever message arrives first runs the handler,
// and the other is skipped as a duplicate.
func TestOneOperationOverTwoTransportsRunsOnce(t *testing.T) {
	basetest.SkipIfShort(t)
	onSQSAndKafka(t, func(t *testing.T, b *dualTransport) {
		const each = 100
		var sqsFirst, kafkaFirst, atOnce []string
		for i := range each {
			sqsFirst = append(sqsFirst, fmt.Sprint("sqs-first-", i))
			kafkaFirst = append(kafkaFirst, fmt.Sprint("kafka-first-", i))
			atOnce = append(atOnce, fmt.Sprint("at-once-", i))
		}
		stop := b.start(consumer.JSON(func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			return "done", wait(ctx, 300*time.Millisecond)
		}))
		// The two producers serialize the same request differently.
		const viaSQS, viaKafka = `{"amount":700,"to":"a"}`, `{ "to": "a", "amount": 700 }`
		b.toQueue(viaSQS, sqsFirst...)
		b.toTopic(viaKafka, kafkaFirst...)
		elapse(time.Minute)
		var sending sync.WaitGroup
		sending.Go(func() { b.toQueue(viaSQS, slices.Concat(atOnce, kafkaFirst)...) })
		sending.Go(func() { b.toTopic(viaKafka, slices.Concat(atOnce, sqsFirst)...) })
		sending.Wait()
		elapse(10 * time.Minute)
		stop()

		b.wantEmpty()
		if len(b.deadLetters) > 0 {
			t.Errorf("got %d dead letters, want none; the first is %+v", len(b.deadLetters), b.deadLetters[0])
		}
		b.wantFirst(overSQS, sqsFirst...)
		b.wantFirst(overKafka, kafkaFirst...)
		b.wantFirst("", atOnce...)
	})
}

// wantFirst checks that each key ran on one transport and was skipped on the other. If transport is not empty, it must
// be the one on which the handler ran.
func (b *dualTransport) wantFirst(transport string, keys ...string) {
	b.t.Helper()
	if len(keys) == 0 {
		b.t.Error("got no keys to check, want at least one")
	}
	for _, key := range keys {
		all := slices.Sorted(slices.Values(slices.Concat(b.ran[key], b.replayed[key])))
		if len(b.ran[key]) != 1 || !slices.Equal(all, []string{overKafka, overSQS}) ||
			transport != "" && b.ran[key][0] != transport {
			b.t.Errorf("%s ran over %q and was replayed over %q, want one of each, with the run over %q if specified",
				key, b.ran[key], b.replayed[key], transport)
		}
		b.wantState(keyOf(key), store.StateCompleted)
	}
}

// A fingerprint does not depend on the transport, whether it covers JSON or raw bytes.
func TestFingerprintDoesNotDependOnTransport(t *testing.T) {
	for name, h := range map[string]consumer.Handler{
		"JSON": consumer.JSON(func(context.Context, *dedupe.Operation, order) (string, error) { return "done", nil }),
		"bytes": consumer.Raw(func(context.Context, *dedupe.Operation, *queue.Message) (dedupe.Result, error) {
			return dedupe.Result{}, nil
		}),
	} {
		t.Run(name, func(t *testing.T) {
			onSQSAndKafka(t, func(t *testing.T, b *dualTransport) {
				stop := b.start(h)
				const body = `{"amount":7,"note":"für 10 € · ✓"}`
				b.toQueue(body, "one")
				b.toTopic(body, "two")
				elapse(time.Minute)
				stop()
				one := b.wantState(keyOf("one"), store.StateCompleted)
				two := b.wantState(keyOf("two"), store.StateCompleted)
				if one.Fingerprint == "" || one.Fingerprint != two.Fingerprint {
					t.Errorf("got the fingerprint %q over SQS and %q over Kafka, want the same",
						one.Fingerprint, two.Fingerprint)
				}
			})
		})
	}
}
