package kafka_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// A worker shuts down while it is polling and its handlers are running. The handlers respect cancellation, so no
// attempts are used up, and the next worker can process all the records immediately.
func TestShutdownDoesNotUseUpAttempts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.cfg.Dedupe.MaxAttempts, x.cfg.DrainTimeout, x.cfg.Workers = 1, time.Second, 20
		var stopped atomic.Bool
		x.handle = func(ctx context.Context, _ *dedupe.Operation, _ *queue.Message) error {
			if stopped.Load() {
				return nil
			}
			<-ctx.Done()
			return ctx.Err()
		}
		w := x.start()
		x.produceJobs(0, 100)
		time.Sleep(5 * time.Second)
		w.stop()
		stopped.Store(true)
		x.start()
		x.await("the next worker commits all records", 10*time.Second, func() bool { return x.committed()[0] == 100 })
		x.wantRanOnce(100)
		if dead := x.dead(); len(dead) > 0 {
			t.Errorf("got %d dead letters, want none", len(dead))
		}
	})
}

// On shutdown, running handlers get time to finish, and the offsets of their records are committed.
func TestShutdownLetsHandlersFinish(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.cfg.DrainTimeout = 10 * time.Second
		x.handle = func(ctx context.Context, _ *dedupe.Operation, _ *queue.Message) error {
			return blockUntil(ctx, nil, 3*time.Second)
		}
		w := x.start()
		x.produceJobs(0, 10)
		time.Sleep(2 * time.Second)
		w.stop()
		if got := x.committed()[0]; got != 10 {
			t.Errorf("got committed offset %d, want 10", got)
		}
		x.wantRanOnce(10)
	})
}

// Ordering is preserved across failed attempts and while workers join and leave the group.
func TestOrderIsPreservedAcrossRetriesAndRebalances(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		order kafka.Order
		keys  int // independently ordered sequences per partition; 0 means unordered
	}{"key": {kafka.OrderKey, 3}, "partition": {kafka.OrderPartition, 1}, "none": {kafka.OrderNone, 0}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				x := newFixture(t, 2)
				x.kafka.Order, x.kafka.Drain = c.order, time.Second
				var mu sync.Mutex
				last, running, most, mixed := map[string]int{}, 0, 0, 0
				x.handle = func(ctx context.Context, op *dedupe.Operation, _ *queue.Message) error {
					var p, n int
					if _, err := fmt.Sscanf(op.Key().ID, "p%d-%d", &p, &n); err != nil {
						return err
					}
					mu.Lock()
					running++
					most = max(most, running)
					mu.Unlock()
					err := blockUntil(ctx, nil, time.Duration(n*37%200)*time.Millisecond)
					mu.Lock()
					defer mu.Unlock()
					running--
					if err != nil {
						return err
					}
					if n%7 == 3 && op.Attempt() == 1 {
						return dedupe.RetryAfter(errors.New("later"), 5*time.Second)
					}
					line := fmt.Sprint(p, n%max(c.keys, 1))
					if n < last[line] {
						mixed++
					}
					last[line] = n
					return nil
				}
				w := x.start()
				x.produceKeyed(0, 60, 3)
				x.produceKeyed(1, 60, 3)
				for range 5 {
					next := x.start()
					time.Sleep(3 * time.Second)
					w.stop()
					w = next
				}
				x.await("all records are processed", 10*time.Minute, func() bool { return len(x.ran()) == 120 })
				x.wantRanOnce(120)
				if (mixed == 0) != (c.keys > 0) {
					t.Errorf("%d records ran out of order", mixed)
				}
				if limit := 2 * c.keys; c.keys > 0 && most > limit || c.keys == 0 && most < 10 {
					t.Errorf("%d handlers ran concurrently", most)
				}
			})
		})
	}
}

func noopHandler(context.Context, *dedupe.Operation, *queue.Message) (dedupe.Result, error) {
	return dedupe.Result{}, nil
}

// Handlers, fingerprints and dead letters all distinguish a null value from an empty value and from the string "null".
// Reported elsewhere: a null value crashed decoders, or turned into "" or "null".
// https://github.com/segmentio/kafka-go/issues/659
func TestNullValueIsDistinctFromEmptyValue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.handle = func(_ context.Context, op *dedupe.Operation, m *queue.Message) error {
			if (m.Body == nil) != (op.Key().ID == "null") {
				t.Errorf("%s: got body %#v", op.Key().ID, m.Body)
			}
			return nil
		}
		x.start()
		null, empty, text := job("", "null", 0), job("", "empty", 0), job("", "text", 0)
		null.Value, empty.Value, text.Value = nil, []byte{}, []byte("null")
		x.produce(null, empty, text)
		x.await("the records are processed", time.Minute, func() bool { return x.committed()[0] == 3 })
		x.wantRanOnce(3)
		// Reuse the keys with the values swapped. Each record must count as a different request.
		again := []*kgo.Record{job("", "null", 0), job("", "empty", 0), job("", "text", 0)}
		again[0].Value, again[1].Value, again[2].Value = []byte{}, []byte("null"), nil
		x.produce(again...)
		x.await("the reused keys are rejected", time.Minute, func() bool { return x.committed()[0] == 6 })
		dead := x.dead()
		if len(dead) != 3 {
			t.Fatalf("got %d dead letters, want 3: a different value is a different request", len(dead))
		}
		for _, r := range dead {
			if header(r, deadletter.AttributeReason) != deadletter.KeyReuse ||
				(r.Value == nil) != (header(r, keyHeader) == "text") {
				t.Errorf("got a dead letter for %s with value %#v and reason %s",
					header(r, keyHeader), r.Value, header(r, deadletter.AttributeReason))
			}
		}
	})
}

// MaxAttempts applies across restarts, and a failing record does not block other keys.
// Reported elsewhere: a failing handler was retried forever. https://github.com/it-at-m/zammad-ai/issues/173
func TestAttemptsAreBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 2)
		x.cfg.Dedupe.MaxAttempts = 4
		x.cfg.Backoff = 10 * time.Second
		var attempts atomic.Int32
		x.handle = func(_ context.Context, op *dedupe.Operation, _ *queue.Message) error {
			if op.Key().ID == "bad" {
				attempts.Add(1)
				return errors.New("try again")
			}
			return nil
		}
		w := x.start()
		x.produce(job("b", "bad", 0), job("b", "behind", 0), job("c", "other", 0), job("d", "else", 1))
		x.await("two attempts are made", time.Minute, func() bool { return attempts.Load() == 2 && len(x.ran()) == 2 })
		w.stop()
		x.start()
		x.await("retries run out", 10*time.Minute, func() bool { c := x.committed(); return c[0] == 3 && c[1] == 1 })
		dead := x.dead()
		if attempts.Load() != 4 || len(dead) != 1 ||
			header(dead[0], deadletter.AttributeReason) != deadletter.Exhausted {
			t.Errorf("got %d attempts and %d dead letters, want 4 and 1", attempts.Load(), len(dead))
		}
		x.wantRanOnce(3)
	})
}

// An empty value, a null value without a key, and a redriven stub all resemble tombstones, but must not be skipped.
func TestOnlyATombstoneIsSkipped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.kafka.SkipTombstones = true
		tombstone, empty, keyless, stub := job("a", "tombstone", 0), job("b", "empty", 0), job("", "keyless", 0),
			job("c", "stub", 0)
		tombstone.Value, empty.Value, keyless.Value, stub.Value = nil, []byte{}, nil, nil
		stub.Headers = append(stub.Headers, kgo.RecordHeader{Key: deadletter.AttributeStub, Value: []byte("2000000")})
		x.produce(tombstone, empty, keyless, stub)
		x.start()
		x.await("all offsets are committed", time.Minute, func() bool { return x.committed()[0] == 4 })
		if got, want := x.ran(), map[string]int{"empty": 1, "keyless": 1}; !maps.Equal(got, want) {
			t.Errorf("got effects %v, want %v", got, want)
		}
		if dead := x.dead(); len(dead) != 1 || header(dead[0], keyHeader) != "stub" {
			t.Errorf("got %d dead letters, want only the stub", len(dead))
		}
	})
}
