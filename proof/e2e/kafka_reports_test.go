package e2e_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// topic is a Kafka topic of two partitions, which a rig's workers consume as one group.
type topic struct {
	*kfake.Cluster

	t      *testing.T
	client *kgo.Client
	cfg    kafka.Config
}

func onTopic(t *testing.T, f func(t *testing.T, r *rig, k *topic)) {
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
		f(t, newRig(t), &topic{broker, t, client, kafka.Config{
			Brokers: broker.ListenAddrs(), Group: "g", DeadLetter: "dead", Options: options,
		}})
	})
}

// start starts a worker with a membership of its own.
func (k *topic) start(r *rig) *worker {
	k.t.Helper()
	r.Source = kafka.Topic("work", k.cfg)
	return r.Start()
}

// fill appends records to both partitions, each with a key of its own, and returns the keys.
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
	for p, c := range k.GroupInfo("g").Commits["work"] {
		if c.Offset != offset {
			k.t.Errorf("%d is committed of partition %d, want %d", c.Offset, p, offset)
		}
	}
}

// KAF-01: a partition moves to another worker while its fourth record runs, for longer than the rebalance waits, and
// those behind it are done. The last commit's metadata lets the new owner skip those. Without it the new owner gets
// all from the fourth on again. Either way it runs none of them.
func TestKAF01_RebalanceBehindARecordThatRuns(t *testing.T) {
	t.Run("with metadata", func(t *testing.T) { rebalanceBehindARecord(t, func(*topic) {}, 1) })
	t.Run("without metadata", func(t *testing.T) { rebalanceBehindARecord(t, (*topic).dropMetadata, 4) })
}

// dropMetadata makes the broker keep only the offsets of a commit.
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

func rebalanceBehindARecord(t *testing.T, prepare func(*topic), wantReplayed int) {
	t.Helper()
	onTopic(t, func(t *testing.T, r *rig, k *topic) {
		prepare(k)
		r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			if strings.HasSuffix(op.Key().ID, "-3") {
				return "done", wait(ctx, 2*time.Minute)
			}
			return "done", nil
		}
		keys := k.fill("k", 7)
		one := k.start(r)
		elapse(20 * time.Second)
		k.wantCommitted(3)
		two := k.start(r)
		elapse(time.Minute)
		k.wantCommitted(3)
		elapse(5 * time.Minute)
		k.wantCommitted(7)
		one.Stop()
		two.Stop()
		replayed := 0
		for _, key := range keys {
			r.WantRuns(key, 1)
			for _, e := range r.toldOf(key) {
				if e.Replayed {
					replayed++
				}
			}
		}
		if replayed != wantReplayed {
			t.Errorf("%d were replayed, want %d of the partition that moved", replayed, wantReplayed)
		}
	})
}

// KAF-07: the group's offsets are lost, and the window is deliberately shorter than the retention. Records within the
// window are replayed, and older ones are refused. None runs again.
func TestKAF07_ForgottenPositionsAndAShortWindow(t *testing.T) {
	onTopic(t, func(t *testing.T, r *rig, k *topic) {
		r.Config.Ledger.Window, r.Config.AcceptShortWindow = 24*time.Hour, "a test"
		old := k.fill("old", 20)
		w := k.start(r)
		elapse(time.Minute)
		w.Stop()
		elapse(5 * 24 * time.Hour) // with nobody there: a member's heartbeats of days take a minute to play
		young := k.fill("young", 20)
		w = k.start(r)
		elapse(time.Minute)
		w.Stop()
		k.wantCommitted(40)
		if _, err := kadm.NewClient(k.client).DeleteGroup(t.Context(), "g"); err != nil {
			t.Fatal(err)
		}
		w = k.start(r)
		elapse(time.Minute)
		k.wantCommitted(40)
		w.Stop()
		for i := range old {
			r.WantRuns(old[i], 1)
			r.WantRuns(young[i], 1)
			es := r.toldOf(old[i])
			if e := es[len(es)-1]; e.Reason != deadletter.OlderThanWindow {
				t.Errorf("%s: told %+v, want it too old", old[i], e)
			}
			es = r.toldOf(young[i])
			if e := es[len(es)-1]; !e.Replayed {
				t.Errorf("%s: told %+v, want it replayed", young[i], e)
			}
		}
	})
}

// LIF-04 on Kafka: a worker died before some effects and after others. The bank confirms the paid steps, and the
// rest pay once. Later records with the same Kafka key wait, even across a deployment. Other keys go on.
func TestLIF04_CrashPointsOverKafka(t *testing.T) {
	onTopic(t, func(t *testing.T, r *rig, k *topic) {
		b := newBank()
		r.Config.Recovery, r.Handle = b.lookUp(maxLatency), b.pay
		r.Source = kafka.Topic("work", k.cfg) // The worker that died has read the same topic.
		// Nobody records how these steps end.
		_, _ = chargeEnds(t.Context(), r.claimed("unpaid"), errPlain)
		_, _ = b.payThen(t.Context(), r.claimed("paid"), func() error { return errPlain })
		if err := r.Source.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		k.produce("one", "unpaid", "after-unpaid")
		k.produce("two", "paid", "after-paid")
		k.produce("three", "other")
		w := k.start(r)
		elapse(30 * time.Second)
		w.Stop()
		if got := r.Order(); !slices.Equal(got, []string{"other"}) {
			t.Errorf("ran %q while the leases ran, want the other key only", got)
		}
		w = k.start(r)
		elapse(30 * time.Minute)
		w.Stop()
		for _, id := range []string{"unpaid", "paid", "after-unpaid", "after-paid", "other"} {
			r.WantRuns(id, 1) // The run of "paid" goes on after its step.
			b.wantEffects(t, id, 1)
			r.WantState(id, store.StateCompleted)
		}
		if got := r.Order(); slices.Index(got, "unpaid") > slices.Index(got, "after-unpaid") {
			t.Errorf("ran %q, want a key's records in order", got)
		}
		if c := k.GroupInfo("g").Commits["work"][0]; c.Offset != 5 {
			t.Errorf("%d is committed, want all", c.Offset)
		}
	})
}

// claimed is an operation that a worker claimed that is never heard of again.
func (r *rig) claimed(id string) *dedupe.Operation {
	r.T.Helper()
	l := r.Consumer().Ledger()
	req, err := ledgertest.Engine(l).Request(keyOf(id), []byte(`{"amount":1}`))
	if err != nil {
		r.T.Fatal(err)
	}
	a, err := ledgertest.Engine(l).Claim(r.T.Context(), req)
	if err != nil || a.Outcome != dedupe.OutcomeClaimed {
		r.T.Fatalf("claim: %v, %v", a.Outcome, err)
	}
	return (*dedupe.Operation)(a.Operation)
}

// produce appends records of one Kafka key to the first partition.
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
