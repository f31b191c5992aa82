package memstore_test

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
	"github.com/claimonce/claimonce/store/storetest"
)

func TestStoreConformance(t *testing.T) {
	t.Parallel()
	s := memstore.New()
	storetest.Run(t, storetest.Harness{Open: func() (store.Store, error) { return s, nil }})
}

func record(id string) store.Record {
	return store.Record{
		Schema: store.SchemaVersion, Key: store.Key{Tenant: "t", Operation: "refund", ID: id},
		State:    store.StateCompleted,
		Revision: "r1", ExpiresAt: time.Date(2001, 12, 1, 12, 0, 0, 0, time.UTC),
		Steps:  []store.Step{{Name: "charge"}},
		Result: &store.Result{Body: []byte("body"), Headers: map[string]string{"ETag": "1"}},
	}
}

// storeWith returns a store with a record for each id, inserted in the given order.
func storeWith(t *testing.T, ids ...string) *memstore.Store {
	t.Helper()
	s := memstore.New()
	for _, id := range ids {
		if _, err := s.CompareAndSwap(t.Context(), record(id).Key, store.AbsentAt(time.Unix(0, 0)),
			record(id)); err != nil {
			t.Fatalf("CompareAndSwap: %v", err)
		}
	}
	return s
}

func TestAllReturnsEveryRecordInOrder(t *testing.T) {
	t.Parallel()
	s := storeWith(t, "k-2", "k-1", "k-3")
	all := s.All()
	s.Delete(record("k-3").Key) // All returned a snapshot, so this must not affect it.
	want := []store.Record{record("k-1"), record("k-2"), record("k-3")}
	if diff := testdiff.Diff(slices.Collect(all), want); diff != "" {
		t.Errorf("the records differ %s", diff)
	}
}

func TestAllReturnsCopies(t *testing.T) {
	t.Parallel()
	s := storeWith(t, "k-1")
	for rec := range s.All() {
		rec.Steps[0].State = store.StepCompleted
		rec.Result.Body[0] = 'X'
		rec.Result.Headers["ETag"] = "2"
	}
	if diff := testdiff.Diff(slices.Collect(s.All()), []store.Record{record("k-1")}); diff != "" {
		t.Errorf("the stored record differs from the written one %s", diff)
	}
}

func TestDeleteRemovesOnlyTheGivenRecord(t *testing.T) {
	t.Parallel()
	s := storeWith(t, "k-1", "k-2")
	s.Delete(record("k-1").Key)
	s.Delete(record("k-3").Key)
	if got, err := s.Load(t.Context(), record("k-1").Key); err != nil || got.State != store.StateAbsent {
		t.Errorf("got %+v, %v, want no record", got, err)
	}
	if diff := testdiff.Diff(slices.Collect(s.All()), []store.Record{record("k-2")}); diff != "" {
		t.Errorf("want only the other record left %s", diff)
	}
}

func TestListingsReflectInsertsAndDeletes(t *testing.T) {
	t.Parallel()
	s := memstore.New()
	listed := func() int { return len(slices.Collect(s.All())) }
	key := store.Key{Operation: "refund"}
	for want := 1; want <= 2; want++ {
		key.ID += "k"
		rec := store.Record{Key: key, State: store.StateInProgress, Revision: "r"}
		if _, err := s.CompareAndSwap(t.Context(), key, store.AbsentAt(time.Now()), rec); err != nil ||
			listed() != want {
			t.Fatalf("got %d records, %v, want %d", listed(), err, want)
		}
	}
	s.Delete(key)
	if got := listed(); got != 1 {
		t.Errorf("got %d records after a delete, want 1", got)
	}
}

// Sorting a record allocates its id, so the allocations show how many records were sorted.
//
//nolint:paralleltest // AllocsPerRun counts allocations across the whole process.
func TestListSortsOnlyMatchingRecords(t *testing.T) {
	const records = 1000
	var ids []string
	for i := range records {
		ids = append(ids, strconv.Itoa(i))
	}
	s := storeWith(t, ids...)
	for name, q := range map[string]store.Query{
		"attention": {Attention: true}, "relay": {AwaitingRelay: true}, "one segment": {TotalSegments: 64},
	} {
		got := testing.AllocsPerRun(1, func() {
			s.Delete(record(ids[0]).Key) // A busy worker's records change between its listings.
			ids = ids[1:]
			if _, err := s.List(t.Context(), q); err != nil {
				t.Fatal(err)
			}
		})
		if got > records/4 {
			t.Errorf("%s: got %.0f allocations for %d records, want at most %d", name, got, records, records/4)
		}
	}
}
