package telemetry_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/ops/telemetry"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// unlistable loses its lists when it is told to.
type unlistable struct {
	*memory.Store

	lost atomic.Bool
}

func (s *unlistable) List(ctx context.Context, q store.Query) (store.Listing, error) {
	if s.lost.Load() {
		return store.Listing{}, errors.New("access denied")
	}
	return s.Store.List(ctx, q)
}

func TestStaleCountNeverLooksLikeZero(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, table := newRig(t, telemetry.Config{}), &unlistable{Store: memory.New()}
		at, key := time.Now().UTC().Add(-time.Hour), dedupe.Key{Operation: "order", ID: "unsent"}
		_, err := table.Swap(t.Context(), key, store.AbsentAt(at), store.Record{
			Schema: store.SchemaVersion, Key: key, Revision: "r",
			State: store.StateCompleted, Outgoing: 1, AttentionAt: at,
		})
		if err != nil {
			t.Fatal(err)
		}
		c := newConsumer(t, r.Telemetry, r.queue.Source(), table, done, consumer.Config{Recovery: dedupe.AtLeastOnce()})
		want := func(when string, people, unsent, leastAge, mostAge int) {
			t.Helper()
			all := r.collect()
			gotPeople := find(all, "claimonce.attention.records", attribute.String("claimonce.left_to", "people"))
			gotUnsent := find(all, "claimonce.unsent.records", of("order"))
			age := find(all, "claimonce.attention.read.age")
			if gotPeople != people || gotUnsent != unsent || age < leastAge || age > mostAge {
				t.Errorf("%s: got %d for people, %d unsent and an age of %d s, want %d, %d and %d to %d s",
					when, gotPeople, gotUnsent, age, people, unsent, leastAge, mostAge)
			}
		}
		const absent = -1
		workertest.Elapse(time.Hour)
		want("before the first count", absent, absent, 3600, 3600)
		defer workertest.StartWorker(t, c).Stop()
		workertest.Elapse(5 * time.Minute)
		want("while the list can be read", 0, 1, 0, 61)
		table.lost.Store(true)
		workertest.Elapse(time.Hour)
		want("an hour after that ended", absent, 1, 3600, 3661)
	})
}
