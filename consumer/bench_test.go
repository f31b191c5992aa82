package consumer_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// benchSource is a source that generates up to limit messages, as fast as they are received.
type benchSource struct {
	n, limit int
	acked    chan struct{}
	store    *memstore.Store
}

// Receive implements [queue.Source].
func (e *benchSource) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	if e.n == e.limit {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	all := make([]*queue.Message, 0, limit)
	for range min(limit, e.limit-e.n) {
		e.n++
		id := strconv.Itoa(e.n)
		all = append(all, &queue.Message{
			ID: id, Body: []byte(`{"amount":1}`), SentAt: time.Now(),
			Attributes: []queue.Attribute{{Name: queue.DefaultKeyAttribute, Value: []byte("key-" + id)}},
		})
	}
	return all, nil
}

// Settle implements [queue.Source]. It deletes the message's record, because with a heap full of records the benchmark
// would mostly measure garbage collection.
func (e *benchSource) Settle(_ context.Context, m *queue.Message, settlement queue.Settlement) (bool, error) {
	if settlement.Disposition != queue.Acked {
		return false, errors.New("this benchmark expects every message to be acked")
	}
	e.store.Delete(dedupe.Key{Operation: "pay", ID: string(m.Attributes[0].Value)})
	e.acked <- struct{}{}
	return false, nil
}

// Describe implements [queue.Source].
func (*benchSource) Describe() queue.Capabilities { return queue.Capabilities{} }

func (*benchSource) Extend(context.Context, *queue.Message) error { return nil }

// Close implements [queue.Source].
func (e *benchSource) Close(context.Context) error { return nil }

// This baseline uses the same source, store, decoding and acks without claimonce. Subtract it from BenchmarkMessage.
func BenchmarkByHand(b *testing.B) {
	store := memstore.New()
	src := &benchSource{limit: b.N, acked: make(chan struct{}, 100), store: store}
	b.ReportAllocs()
	b.ResetTimer()
	go func() {
		for src.n < src.limit {
			all, _ := src.Receive(b.Context(), 10)
			for _, m := range all {
				go func() {
					if err := byHand(b.Context(), src, store, m); err != nil {
						b.Error(err)
					}
				}()
			}
		}
	}()
	for range b.N {
		<-src.acked
	}
}

func byHand(ctx context.Context, src *benchSource, records store.Store, m *queue.Message) error {
	rec := store.Record{
		Key:   dedupe.Key{Operation: "pay", ID: string(m.Attributes[0].Value)},
		State: store.StateInProgress, Revision: rand.Text(),
	}
	if _, err := records.CompareAndSwap(ctx, rec.Key, store.AbsentAt(time.Now()), rec); err != nil {
		return err
	}
	var o order
	if err := json.Unmarshal(m.Body, &o); err != nil {
		return err
	}
	expect := store.AtRevision(rec.Revision)
	rec.State, rec.Revision, rec.Result = store.StateCompleted, rand.Text(), &dedupe.Result{Body: []byte(`"ok"`)}
	if _, err := records.CompareAndSwap(ctx, rec.Key, expect, rec); err != nil {
		return err
	}
	_, ackErr := src.Settle(ctx, m, queue.Settlement{Disposition: queue.Acked})
	return ackErr
}

// BenchmarkMessage measures the consumer's overhead per message, using an in-memory source and store.
func BenchmarkMessage(b *testing.B) {
	store := memstore.New()
	src := &benchSource{limit: b.N, acked: make(chan struct{}, 100), store: store}
	w, err := workertest.NewConsumer("pay", src, store,
		consumer.JSON(func(context.Context, *dedupe.Operation, order) (string, error) { return "ok", nil }),
		// With Lookup, the worker would warn for every message that the handler ran no steps.
		consumer.Config{Recovery: dedupe.AtLeastOnce(), Workers: 64})
	if err != nil {
		b.Fatal(err)
	}
	ctx, stop := context.WithCancel(b.Context())
	b.ReportAllocs()
	b.ResetTimer()
	over := make(chan error, 1)
	go func() { over <- w.Run(ctx) }()
	for range b.N {
		<-src.acked
	}
	b.StopTimer()
	stop()
	if err := <-over; err != nil {
		b.Fatal(err)
	}
}

// BenchmarkInFlight measures the heap and stack memory that a message uses while its handler is running, including its
// record in the store.
func BenchmarkInFlight(b *testing.B) {
	const messages = 10_000
	for range b.N {
		store := memstore.New()
		src := &benchSource{limit: messages, acked: make(chan struct{}, messages), store: store}
		running, release := make(chan struct{}), make(chan struct{})
		w, err := workertest.NewConsumer("pay", src, store,
			consumer.JSON(func(context.Context, *dedupe.Operation, order) (string, error) {
				running <- struct{}{}
				<-release
				return "ok", nil
			}), consumer.Config{Recovery: dedupe.AtLeastOnce(), Workers: messages})
		if err != nil {
			b.Fatal(err)
		}
		ctx, stop := context.WithCancel(b.Context())
		before, over := inUse(), make(chan error, 1)
		go func() { over <- w.Run(ctx) }()
		for range messages {
			<-running
		}
		b.ReportMetric(float64(inUse()-before)/messages, "bytes/message")
		close(release)
		for range messages {
			<-src.acked
		}
		stop()
		if err := <-over; err != nil {
			b.Fatal(err)
		}
	}
}

func inUse() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc + m.StackInuse
}
