package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// topic is a Kafka topic with two partitions, which the harness's workers read as a single consumer group.
type topic struct {
	*kfake.Cluster

	t      *testing.T
	client *kgo.Client
	cfg    kafka.Config
}

func onTopic(t *testing.T, f func(t *testing.T, h *harness, k *topic)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var network kfake.VirtualNetwork
		broker, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(9092), kfake.ListenFn(network.Listen),
			kfake.SeedTopics(2, "work"), kfake.SeedTopics(1, "dead"))
		if err != nil {
			t.Fatal(err)
		}
		defer broker.Close()
		options := []kgo.Opt{kgo.Dialer(network.DialContext), kgo.DisableClientMetrics()}
		client, err := kgo.NewClient(append([]kgo.Opt{
			kgo.SeedBrokers(broker.ListenAddrs()...), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		}, options...)...)
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		f(t, newHarness(t), &topic{broker, t, client, kafka.Config{
			Brokers: broker.ListenAddrs(), Group: "g", DeadLetter: "dead", Options: options,
		}})
	})
}

// start starts a worker that joins the consumer group as a new member.
func (k *topic) start(h *harness) *worker {
	k.t.Helper()
	h.Source = kafka.Topic("work", k.cfg)
	return h.StartWorker()
}

// fill appends records to both partitions, each with a unique key, and returns the keys.
func (k *topic) fill(name string, each int) (keys []string) {
	k.t.Helper()
	var records []*kgo.Record
	for i := range 2 * each {
		key := fmt.Sprintf("%s-%d-%d", name, i%2, i/2)
		keys = append(keys, key)
		records = append(records, &kgo.Record{
			Topic: "work", Partition: int32(i % 2), Key: []byte(key), Value: []byte(`{"amount":1}`),
			Headers: []kgo.RecordHeader{{Key: queue.DefaultKeyAttribute, Value: []byte(key)}},
		})
	}
	if err := k.client.ProduceSync(k.t.Context(), records...).FirstErr(); err != nil {
		k.t.Fatal(err)
	}
	return keys
}

func (k *topic) wantCommitted(offset int64) {
	k.t.Helper()
	commits := k.GroupInfo("g").Commits["work"]
	for p := range int32(2) {
		if c, ok := commits[p]; !ok {
			k.t.Errorf("got no commit for partition %d, want offset %d", p, offset)
		} else if c.Offset != offset {
			k.t.Errorf("got committed offset %d for partition %d, want %d", c.Offset, p, offset)
		}
	}
}

// A partition is reassigned while its fourth record is still running, because the handler outlasts the rebalance
// timeout. The later records have already finished, and the metadata in the last commit lets the new owner skip them.
// Without the metadata, the new owner receives everything from the fourth record onward. Either way, no record runs
// twice.
// Reported elsewhere: after a rebalance, finished records behind a slow one ran again.
// https://github.com/RTBHOUSE/kafka-workers/issues/19
func TestRebalanceDuringSlowRecordDoesNotRerunRecords(t *testing.T) {
	t.Run("with metadata", func(t *testing.T) { rebalanceMidRecord(t, func(*topic) {}, 1) })
	t.Run("without metadata", func(t *testing.T) { rebalanceMidRecord(t, (*topic).dropMetadata, 4) })
}

// dropMetadata makes the broker discard the metadata in offset commits.
func (k *topic) dropMetadata() {
	k.ControlKey(kmsg.OffsetCommit.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		for _, committed := range req.(*kmsg.OffsetCommitRequest).Topics {
			for i := range committed.Partitions {
				committed.Partitions[i].Metadata = nil
			}
		}
		return nil, nil, false
	})
}

func rebalanceMidRecord(t *testing.T, prepare func(*topic), wantReplayed int) {
	t.Helper()
	onTopic(t, func(t *testing.T, h *harness, k *topic) {
		prepare(k)
		h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			if strings.HasSuffix(op.Key().ID, "-3") {
				return "done", wait(ctx, 2*time.Minute)
			}
			return "done", nil
		}
		keys := k.fill("k", 7)
		one := k.start(h)
		elapse(20 * time.Second)
		k.wantCommitted(3)
		two := k.start(h)
		elapse(time.Minute)
		k.wantCommitted(3)
		elapse(5 * time.Minute)
		k.wantCommitted(7)
		one.Stop()
		two.Stop()
		replayed := 0
		for _, key := range keys {
			h.WantRuns(key, 1)
			for _, e := range h.eventsForKey(key) {
				if e.Skipped {
					replayed++
				}
			}
		}
		if replayed != wantReplayed {
			t.Errorf("got %d skipped duplicates, want %d from the reassigned partition", replayed, wantReplayed)
		}
	})
}

// The group's offsets are lost, and the window is deliberately shorter than the retention. Records within the
// window are skipped as duplicates, and older ones are rejected. None runs again.
func TestLostOffsetsWithShortWindowDoNotRerunRecords(t *testing.T) {
	onTopic(t, func(t *testing.T, h *harness, k *topic) {
		h.Config.Dedupe.Window, h.Config.AcceptShortWindow = 24*time.Hour, "a test"
		old := k.fill("old", 20)
		w := k.start(h)
		elapse(time.Minute)
		w.Stop()
		elapse(5 * 24 * time.Hour) // No worker runs, because simulating days of heartbeats would take a minute.
		young := k.fill("young", 20)
		w = k.start(h)
		elapse(time.Minute)
		w.Stop()
		k.wantCommitted(40)
		if _, err := kadm.NewClient(k.client).DeleteGroup(t.Context(), "g"); err != nil {
			t.Fatal(err)
		}
		var beginning kadm.Offsets // The worker refuses old records until claimonce start-group has committed these.
		beginning.AddOffset("work", 0, 0, -1)
		beginning.AddOffset("work", 1, 0, -1)
		if err := kadm.NewClient(k.client).CommitAllOffsets(t.Context(), "g", beginning); err != nil {
			t.Fatal(err)
		}
		w = k.start(h)
		elapse(time.Minute)
		k.wantCommitted(40)
		w.Stop()
		for i := range old {
			h.WantRuns(old[i], 1)
			h.WantRuns(young[i], 1)
			es := h.eventsForKey(old[i])
			if e := es[len(es)-1]; e.Reason != deadletter.OlderThanWindow {
				t.Errorf("%s: got %+v, want it rejected as too old", old[i], e)
			}
			es = h.eventsForKey(young[i])
			if e := es[len(es)-1]; !e.Skipped {
				t.Errorf("%s: got %+v, want it skipped as a duplicate", young[i], e)
			}
		}
	})
}

// A Kafka worker dies after paying one operation but before paying another. A lookup confirms the paid step, and the
// other operation is paid once. Later records with the same Kafka key wait, even across a restart, while records with
// other keys proceed.
func TestKafkaCrashRecoveryPaysOnceAndPreservesOrder(t *testing.T) {
	onTopic(t, func(t *testing.T, h *harness, k *topic) {
		b := newBank()
		h.Config.Recovery, h.Handle = b.lookup(maxLatency), b.pay
		h.Source = kafka.Topic("work", k.cfg) // The crashed worker was consuming the same topic.
		// Simulate the crash by never recording the outcomes of these steps.
		_, _ = chargeReturning(t.Context(), h.claimAndAbandon("unpaid"), errPlain)
		_, _ = b.payThen(t.Context(), h.claimAndAbandon("paid"), func() error { return errPlain })
		if err := h.Source.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		k.produce("one", "unpaid", "after-unpaid")
		k.produce("two", "paid", "after-paid")
		k.produce("three", "other")
		w := k.start(h)
		elapse(30 * time.Second)
		w.Stop()
		if got := h.IDsInRunOrder(); !slices.Equal(got, []string{"other"}) {
			t.Errorf("ran %q before the leases expired, want only the unrelated key", got)
		}
		w = k.start(h)
		elapse(30 * time.Minute)
		w.Stop()
		for _, id := range []string{"unpaid", "paid", "after-unpaid", "after-paid", "other"} {
			h.WantRuns(id, 1) // For "paid", the handler resumes after its completed step.
			b.wantEffects(t, id, 1)
			h.WantState(id, store.StateCompleted)
		}
		if got := h.IDsInRunOrder(); slices.Index(got, "unpaid") > slices.Index(got, "after-unpaid") {
			t.Errorf("ran %q, want records with the same Kafka key to run in order", got)
		}
		if c := k.GroupInfo("g").Commits["work"][0]; c.Offset != 5 {
			t.Errorf("got committed offset %d, want 5", c.Offset)
		}
	})
}

// claimAndAbandon claims an operation and never releases it, as if the worker had crashed.
func (h *harness) claimAndAbandon(id string) *dedupe.Operation {
	h.T.Helper()
	if source, ok := h.Source.(*kafka.Source); ok { // A Kafka worker learns its cluster's id at startup.
		basetest.Must(h.T, source.Describe().Check(h.T.Context()))
	}
	client := h.NewConsumer().Dedupe()
	req, err := dedupetest.EngineOf(client).NewClaimRequest(keyOf(id), []byte(`{"amount":1}`))
	if err != nil {
		h.T.Fatal(err)
	}
	a, err := dedupetest.EngineOf(client).Claim(h.T.Context(), req)
	if err != nil || a.Outcome != outcome.Claimed {
		h.T.Fatalf("claim: %v, %v", a.Outcome, err)
	}
	return engine.WrapOpaque[dedupe.Operation](a.Operation)
}

// produce appends records with the same Kafka key to the first partition.
func (k *topic) produce(kafkaKey string, ids ...string) {
	k.t.Helper()
	for _, id := range ids {
		r := &kgo.Record{
			Topic: "work", Key: []byte(kafkaKey), Value: []byte(`{"amount":1}`),
			Headers: []kgo.RecordHeader{{Key: queue.DefaultKeyAttribute, Value: []byte(id)}},
		}
		if err := k.client.ProduceSync(k.t.Context(), r).FirstErr(); err != nil {
			k.t.Fatal(err)
		}
	}
}

func TestReconcileWithoutRunFindsTheRecordsOfItsCluster(t *testing.T) {
	onTopic(t, func(t *testing.T, h *harness, k *topic) {
		b, records := newBank(), memstore.New()
		h.Config.Recovery, h.Handle = b.lookup(maxLatency), b.pay
		h.Config.Reconciler.ScanInterval = 5 * time.Minute
		h.Open = func() (queue.Source, store.Store) { return h.Source, records }
		h.Source = k.sourceFor([]string{"work"})
		_, _ = b.payThen(t.Context(), h.claimAndAbandon("paid"), func() error { return errPlain })
		basetest.Must(t, h.Source.Close(t.Context()))
		elapse(15 * time.Minute)

		h.Source = k.sourceFor([]string{"work"})
		c := h.NewConsumer()
		basetest.Must(t, c.Reconcile(t.Context()))
		basetest.Must(t, h.Source.Close(t.Context()))
		basetest.WantEqual(t, "lookups", b.lookupCount("paid"), 1)
		basetest.Must(t, c.Reconcile(t.Context())) // Once the cluster is known, lookups don't need the broker.
	})
}

// A worker dies after paying and its message is gone, so only a worker in the same reconcile group may look up the
// payment. Adding or removing extra topics doesn't change the source's identity. Changing the first topic does, even
// within the same consumer group, because that worker might use a different provider.
func TestChangingExtraTopicsDoesNotOrphanRecords(t *testing.T) {
	basetest.SkipIfShort(t)
	for name, c := range map[string]struct {
		before, after []string
		resolved      bool
	}{
		"a topic is added":    {[]string{"work"}, []string{"work", "another"}, true},
		"a topic is removed":  {[]string{"work", "another"}, []string{"work"}, true},
		"first topic changes": {[]string{"work"}, []string{"another"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			onTopic(t, func(t *testing.T, h *harness, k *topic) {
				if err := k.CreateTopic("another", 1, nil); err != nil {
					t.Fatal(err)
				}
				b := newBank()
				h.Config.Recovery, h.Handle = b.lookup(maxLatency), b.pay
				h.Config.Reconciler.ScanInterval = 5 * time.Minute
				records := memstore.New() // The harness's own store cannot be scanned.
				h.Open = func() (queue.Source, store.Store) { return h.Source, records }
				h.Source = k.sourceFor(c.before)
				_, _ = b.payThen(t.Context(), h.claimAndAbandon("paid"), func() error { return errPlain })
				if err := h.Source.Close(t.Context()); err != nil {
					t.Fatal(err)
				}
				h.Source = k.sourceFor(c.after)
				w := h.StartWorker()
				elapse(15 * time.Minute)
				w.Stop()
				if asked := b.lookupCount("paid") > 0; asked != c.resolved {
					t.Errorf("payment looked up: got %t, want %t", asked, c.resolved)
				}
				if rec, err := records.Load(t.Context(), keyOf("paid")); rec.Partial() != c.resolved {
					t.Errorf("step completed: got %t (%v), want %t", rec.Partial(), err, c.resolved)
				}
			})
		})
	}
}

func (k *topic) sourceFor(topics []string) *kafka.Source {
	cfg := k.cfg
	cfg.MoreTopics = topics[1:]
	return kafka.Topic(topics[0], cfg)
}

// lostResponseSender is a sender whose first call delivers the messages but returns an error, as if the response had
// been lost.
type lostResponseSender struct {
	store.Sender

	calls atomic.Int32
}

func (f *lostResponseSender) Send(ctx context.Context, batch store.OutboxBatch) error {
	if err := f.Sender.Send(ctx, batch); err != nil {
		return err
	}
	if f.calls.Add(1) == 1 {
		return errors.New("the response is lost")
	}
	return nil
}

// An outbox message sent to a Kafka topic becomes an operation for the next worker. Even if it is sent twice, that
// operation runs once, under the original tenant.
func TestMessageSentTwiceToKafkaRunsOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var network kfake.VirtualNetwork
		broker, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(9092),
			kfake.ListenFn(network.Listen), kfake.SeedTopics(4, "receipts"), kfake.SeedTopics(1, "dead"))
		if err != nil {
			t.Fatal(err)
		}
		defer broker.Close()
		options := []kgo.Opt{kgo.Dialer(network.DialContext), kgo.DisableClientMetrics()}
		records := memstore.New()
		refundAndSendReceipt(t, broker, options, records)

		topic := kafka.Topic("receipts", kafka.Config{
			Brokers: broker.ListenAddrs(), Group: "g",
			DeadLetter: "dead", Options: options,
		})
		var receipts atomic.Int32
		acked := runForOneMinute(t, "receipt", topic, records, nil,
			func(_ context.Context, op *dedupe.Operation, amount string) (string, error) {
				receipts.Add(1)
				if op.Key().Tenant != "acme" || amount != "10 EUR" {
					t.Errorf("got amount %q for tenant %q, want 10 EUR for acme", amount, op.Key().Tenant)
				}
				return "written", nil
			})
		if receipts.Load() != 1 || acked != 2 {
			t.Errorf("got %d receipts and %d acked messages, want 1 and 2", receipts.Load(), acked)
		}
	})
}

// refundAndSendReceipt processes one refund whose outbox message is sent twice.
func refundAndSendReceipt(t *testing.T, broker *kfake.Cluster, options []kgo.Opt, records store.Store) {
	t.Helper()
	sender := kafka.NewSender(kafka.SenderConfig{Brokers: broker.ListenAddrs(), Options: options})
	defer func() { _ = sender.Close(t.Context()) }()
	produced := broker.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Observe: true, Count: -1})
	queue := memqueue.New(memqueue.Config{})
	queue.Send(memqueue.Message{
		Attributes: map[string]string{"Idempotency-Key": "refund-1", "Tenant": "acme"}, Body: []byte(`"10 EUR"`),
	})
	var refunds atomic.Int32
	runForOneMinute(t, "refund", queue.Source(), records, &lostResponseSender{Sender: sender},
		func(ctx context.Context, op *dedupe.Operation, amount string) (string, error) {
			refunds.Add(1)
			return "refunded", outbox.Send(ctx, op,
				dedupe.OutboxMessage{To: "receipts", Body: []byte(`"` + amount + `"`)})
		})
	if n := produced.Hits(); refunds.Load() != 1 || n != 2 || queue.Len() != 0 {
		t.Errorf("got %d refunds, %d produce requests and %d queued messages, want 1, 2 and 0",
			refunds.Load(), n, queue.Len())
	}
}

// runForOneMinute runs a worker for a minute and returns how many messages it acked.
func runForOneMinute(t *testing.T, name string, source queue.Source, records store.Store, sender store.Sender,
	handle func(context.Context, *dedupe.Operation, string) (string, error),
) int {
	t.Helper()
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	var acked atomic.Int32
	c, err := workertest.NewConsumer(name, source, records, consumer.JSON(handle), consumer.Config{
		Recovery: dedupe.AtLeastOnce(), Tenant: consumer.TenantAttribute("Tenant"),
		Observe: func(_ context.Context, e consumer.Event) {
			if e.Disposition == queue.Acked {
				acked.Add(1)
			}
		},
		Dedupe: dedupe.Config{Sender: sender},
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Run(ctx); err != nil {
		t.Fatal(err)
	}
	return int(acked.Load())
}
