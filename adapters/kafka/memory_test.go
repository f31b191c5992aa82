package kafka_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A message that waits keeps its own bytes, not all that came with it from the broker. Not parallel: it measures the
// process.
//
//nolint:paralleltest // see above
func TestWhatWaitsKeepsItsOwnMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, of, each = 10 << 10, 4000, 40
		x := newTeam(t, 1)
		x.handle = func(_ context.Context, op *dedupe.Operation, _ *queue.Message) error {
			if strings.HasPrefix(op.Key().ID, "late") && op.Attempt() == 1 {
				return dedupe.RetryAfter(errors.New("later"), time.Hour)
			}
			return nil
		}
		all := make([]*kgo.Record, of)
		for i := range all {
			id := fmt.Sprint(i)
			if i%each == 0 {
				id = "late" + id
			}
			all[i] = job(id, id, 0)
			all[i].Value = basetest.Noise(size)
		}
		x.produce(all...)
		clear(all)
		before := heap()
		x.start()
		x.await("the others are done", time.Minute, func() bool { return len(x.ran()) == of-of/each })
		time.Sleep(time.Minute)
		// The store is in this process too, but the size of its records says nothing about the source.
		if records, ok := x.store.(*register); ok {
			records.mu.Lock()
			records.all = map[string]store.Record{}
			records.mu.Unlock()
		}
		if grown, payload := heap()-before, int64(size*of/each); grown > 9*payload/2 {
			t.Errorf("the process has %d KiB more for %d KiB that wait", grown>>10, payload>>10)
		}
	})
}

func heap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// fetched counts what the client reads from the broker.
type fetched struct{ records atomic.Int64 }

// OnFetchBatchRead implements [kgo.HookFetchBatchRead].
func (f *fetched) OnFetchBatchRead(_ kgo.BrokerMetadata, _ string, _ int32, m kgo.FetchBatchMetrics) {
	f.records.Add(int64(m.NumRecords))
}

// A source that is full reads nothing twice.
func TestNothingIsFetchedTwiceUnderLoad(t *testing.T) {
	t.Parallel()
	for name, keys := range map[string]int{"few keys": 4, "many keys": 10_000} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				x, read := newTeam(t, 4), &fetched{}
				x.kafka.MaxRecords, x.kafka.Hooks = 300, []kgo.Hook{read}
				x.handle = func(ctx context.Context, _ *dedupe.Operation, _ *queue.Message) error {
					return first(ctx, nil, 10*time.Millisecond)
				}
				for p := range int32(4) {
					x.hot(p, 1500, keys)
				}
				x.start()
				x.await("all are done", 10*time.Minute, func() bool { return len(x.ran()) == 6000 })
				if n := read.records.Load(); n > 6600 {
					t.Errorf("%d records were fetched for 6000", n)
				}
			})
		})
	}
}
