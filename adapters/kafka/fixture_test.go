package kafka_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

const keyHeader = queue.DefaultKeyAttribute

// A fixture runs several workers of one service against a shared broker and store.
type fixture struct {
	*broker

	t      *testing.T
	store  store.Store
	kafka  sourceConfig
	cfg    consumer.Config
	handle func(ctx context.Context, op *dedupe.Operation, m *queue.Message) error

	mu      sync.Mutex
	effects map[string]int // number of successful handler runs, by idempotency key
	events  []consumer.Event
	members []*member
}

func newFixture(t *testing.T, partitions int32, opts ...kfake.Opt) *fixture {
	t.Helper()
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	b, err := newBroker(ctx,
		append(opts, kfake.SeedTopics(partitions, "jobs"), kfake.GroupMinSessionTimeout(time.Second))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		time.Sleep(2 * time.Minute) // a client closed during a rebalance exits only when the rebalance ends
		cancel()
	})
	cfg := b.config()
	cfg.Topic = "jobs"
	return newFixtureOn(t, b, cfg)
}

// newFixtureOn returns a fixture whose workers use b. If b is a real broker, b.Cluster is nil.
func newFixtureOn(t *testing.T, b *broker, cfg sourceConfig) *fixture {
	t.Helper()
	x := &fixture{broker: b, t: t, store: newMapStore(), kafka: cfg, effects: map[string]int{}}
	x.cfg.Recovery = dedupe.AtLeastOnce()
	x.handle = func(context.Context, *dedupe.Operation, *queue.Message) error { return nil }
	t.Cleanup(func() {
		for _, m := range x.members {
			m.stop()
		}
	})
	return x
}

// A member simulates one worker process.
type member struct {
	t      *testing.T
	worker *consumer.Consumer
	source *kafka.Source
	cable  *breakableDialer
	dead   atomic.Bool
	cancel context.CancelFunc
	over   chan struct{}
}

var errDead = errors.New("the process is dead")

// killableStore wraps the shared store so that a member's writes fail after the member is killed.
type killableStore struct {
	store.Store

	m *member
}

func (m killableStore) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if m.m.dead.Load() {
		return store.Record{}, errDead
	}
	return m.Store.CompareAndSwap(ctx, key, expect, next)
}

func (x *fixture) start() *member {
	x.t.Helper()
	m := &member{t: x.t, cable: &breakableDialer{dial: x.dial}, over: make(chan struct{})}
	cfg := x.kafka
	cfg.Options = append(append([]kgo.Opt{}, cfg.Options...), kgo.Dialer(m.cable.DialContext))
	var err error
	m.source, err = cfg.checked(x.t.Context())
	if err != nil {
		x.t.Fatal(err)
	}
	settings := x.cfg
	settings.Observe = func(_ context.Context, e consumer.Event) {
		x.mu.Lock()
		defer x.mu.Unlock()
		x.events = append(x.events, e)
	}
	m.worker, err = workertest.NewConsumer("job", m.source, killableStore{x.store, m},
		consumer.Raw(func(ctx context.Context, op *dedupe.Operation, msg *queue.Message) (dedupe.Result, error) {
			if m.dead.Load() {
				return dedupe.Result{}, errDead
			}
			err := x.handle(ctx, op, msg)
			if err == nil && !m.dead.Load() {
				x.mu.Lock()
				defer x.mu.Unlock()
				x.effects[op.Key().ID]++
			}
			return dedupe.Result{}, err
		}), settings)
	if err != nil {
		x.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(x.t.Context()))
	m.cancel = cancel
	go func() {
		defer close(m.over)
		if err := m.worker.Run(ctx); err != nil && !m.dead.Load() {
			x.t.Errorf("run: %v", err)
		}
	}()
	x.members = append(x.members, m)
	return m
}

// stop simulates SIGTERM and waits for the worker to exit. Unless the member was killed, stop also checks that the
// source released all of its buffer capacity, whether or not the buffered records were processed.
func (m *member) stop() {
	m.t.Helper()
	m.cancel()
	<-m.over
	if records, bytes := m.source.Held(); !m.dead.Load() && (records != 0 || bytes != 0) {
		m.t.Errorf("%d records (%d bytes) still count as buffered after shutdown, want none", records, bytes)
	}
}

// kill simulates SIGKILL. The member can no longer reach the broker, write to the store or record effects.
func (m *member) kill() {
	m.dead.Store(true)
	m.cable.Cut()
	m.cancel()
}

func job(key, id string, partition int32) *kgo.Record {
	r := &kgo.Record{
		Topic: "jobs", Partition: partition, Value: []byte("do " + id),
		Headers: []kgo.RecordHeader{{Key: keyHeader, Value: []byte(id)}},
	}
	if key != "" {
		r.Key = []byte(key)
	}
	return r
}

func (x *fixture) produce(records ...*kgo.Record) {
	x.t.Helper()
	client, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(x.brokers...), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.UnknownTopicRetries(-1),
	}, x.options...)...)
	if err != nil {
		x.t.Fatal(err)
	}
	defer client.Close()
	for _, r := range records {
		r.Topic = x.kafka.Topic
	}
	if err := client.ProduceSync(x.t.Context(), records...).FirstErr(); err != nil {
		x.t.Fatal(err)
	}
}

// produceJobs produces n records to the partition, each with a distinct key.
func (x *fixture) produceJobs(partition int32, n int) {
	all := make([]*kgo.Record, n)
	for i := range all {
		id := fmt.Sprintf("p%d-%d", partition, i)
		all[i] = job(id, id, partition)
	}
	x.produce(all...)
}

// await polls until so() returns true, and fails the test if it times out.
func (x *fixture) await(what string, within time.Duration, so func() bool) {
	x.t.Helper()
	step := 10 * time.Millisecond
	// Poll less and less often: with a fake clock, sleeping is free but checking the condition is not.
	for end := time.Now().Add(within); !so(); step = min(step+step/8, time.Second) {
		if time.Now().After(end) {
			x.t.Fatalf("waiting until %s: timed out after %v; effects %v, commits %v",
				what, within, x.ran(), x.committed())
		}
		<-time.After(step)
	}
}

// ran returns how many times each operation took effect, by idempotency key.
func (x *fixture) ran() map[string]int {
	x.mu.Lock()
	defer x.mu.Unlock()
	return maps.Clone(x.effects)
}

func (x *fixture) committed() map[int32]int64 {
	out := map[int32]int64{}
	if x.Cluster == nil {
		return x.fetchCommitted()
	}
	if g := x.GroupInfo(x.kafka.Group); g != nil {
		for p, c := range g.Commits[x.kafka.Topic] {
			out[p] = c.Offset
		}
	}
	return out
}

// fetchCommitted reads the group's committed offsets through the Kafka protocol, so it works with a real broker.
func (x *fixture) fetchCommitted() map[int32]int64 {
	x.t.Helper()
	out := map[int32]int64{}
	x.withAdmin(func(admin *kadm.Client) {
		all, err := admin.FetchOffsets(x.t.Context(), x.kafka.Group)
		if err != nil {
			x.t.Fatal(err)
		}
		for p, o := range all[x.kafka.Topic] {
			out[p] = o.At
		}
	})
	return out
}

func (x *fixture) withAdmin(f func(*kadm.Client)) {
	x.t.Helper()
	client, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(x.brokers...)}, x.options...)...)
	if err != nil {
		x.t.Fatal(err)
	}
	defer client.Close()
	f(kadm.NewClient(client))
}

// wantRanOnce fails the test unless exactly n operations took effect, once each.
func (x *fixture) wantRanOnce(n int) {
	x.t.Helper()
	ran := x.ran()
	for id, times := range ran {
		if times != 1 {
			x.t.Errorf("%s took effect %d times", id, times)
		}
	}
	if len(ran) != n {
		x.t.Errorf("%d operations took effect, want %d", len(ran), n)
	}
}

// watchOwners fails the test if a member commits an offset for a partition assigned to another member. The broker
// accepts such commits, so watchOwners checks them against the assignment plan that the group leader sends for each
// generation. A commit for an unassigned partition is allowed, because its previous owner is still handing it over. The
// returned function reports the number of partition commits seen so far.
func (x *fixture) watchOwners() (seen func() int) {
	var mu sync.Mutex
	// With kfake, two members sometimes both act as leader and send different plans. The broker may use either one, so
	// keep every plan for each generation.
	plans, commits := map[int32][]map[int32]string{}, 0
	x.Fault(kfake.Fault{
		Keys: []kmsg.Key{kmsg.SyncGroup, kmsg.OffsetCommit}, Observe: true, Count: -1,
		When: func(r kmsg.Request) bool {
			mu.Lock()
			defer mu.Unlock()
			switch r := r.(type) {
			case *kmsg.SyncGroupRequest:
				plan := map[int32]string{}
				for _, m := range r.GroupAssignment {
					for _, p := range partitionsOf(m.MemberAssignment, x.kafka.Topic) {
						plan[p] = m.MemberID
					}
				}
				if len(r.GroupAssignment) > 0 {
					plans[r.Generation] = append(plans[r.Generation], plan)
				}
			case *kmsg.OffsetCommitRequest:
				for _, t := range r.Topics {
					for _, p := range t.Partitions {
						commits++
						owner := otherOwner(plans[r.Generation], p.Partition, r.MemberID)
						if t.Topic == x.kafka.Topic && owner != "" {
							x.t.Errorf("%s committed offset %d for partition %d, which is assigned to %s",
								r.MemberID, p.Offset, p.Partition, owner)
						}
					}
				}
			}
			return true
		},
	})
	return func() int {
		mu.Lock()
		defer mu.Unlock()
		return commits
	}
}

// otherOwner returns the partition's owner if every plan gives it to another member, and "" otherwise.
func otherOwner(plans []map[int32]string, partition int32, member string) (owner string) {
	for _, plan := range plans {
		if owner = plan[partition]; owner == "" || owner == member {
			return ""
		}
	}
	return owner
}

func partitionsOf(assignment []byte, topic string) []int32 {
	var a kmsg.ConsumerMemberAssignment
	if err := a.ReadFrom(assignment); err != nil {
		return nil
	}
	for _, t := range a.Topics {
		if t.Topic == topic {
			return t.Partitions
		}
	}
	return nil
}

func header(r *kgo.Record, name string) string {
	for _, h := range r.Headers {
		if h.Key == name {
			return string(h.Value)
		}
	}
	return ""
}

func (x *fixture) dead() []*kgo.Record {
	x.t.Helper()
	all, err := x.read(x.t.Context(), x.kafka.DeadLetter)
	if err != nil {
		x.t.Fatal(err)
	}
	return all
}
