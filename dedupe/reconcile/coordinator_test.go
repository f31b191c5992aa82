package reconcile_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

func (p *process) runOnceFor(d time.Duration) {
	p.f.t.Helper()
	ctx, cancel := context.WithTimeout(p.f.t.Context(), d)
	defer cancel()
	if err := p.group.RunOnce(ctx); err != nil {
		p.f.t.Error(err)
	}
}

// The lease holder cannot reach the provider and no messages will be redelivered, so the records can be resolved only
// if another process takes over.
func TestAnotherProcessTakesOverWhenLookupsFail(t *testing.T) {
	t.Parallel()
	inFleet(t, func(_ *testing.T, f *fleet) {
		keys := make([]dedupe.Key, 50)
		for i := range keys {
			keys[i] = dedupe.Key{Operation: "a", ID: fmt.Sprint("asked-", i)}
		}
		f.put("a", "asked", len(keys), awaitingLookup)
		holder := f.process()
		holder.lookup = failLookup
		holder.serving("a").start()
		time.Sleep(30 * time.Second)
		f.process().serving("a").start()
		time.Sleep(20 * time.Minute)
		f.wantResolved(keys)
	})
}

func TestProviderOutageDoesNotInterruptCountingOrScanning(t *testing.T) {
	t.Parallel()
	for _, processes := range []int{1, 3} {
		inFleet(t, func(t *testing.T, f *fleet) {
			f.put("a", "asked", 10, awaitingLookup)
			var all []*process
			for range processes {
				p := f.process()
				p.lookup = failLookup
				p.serving("a").start()
				all = append(all, p)
			}
			time.Sleep(3 * time.Minute)
			f.wantStaysFresh(0, all...)
			readings, pages := f.readings.Load(), f.pages.Load()
			if readings < 63 || readings > 90 || pages < segments {
				t.Errorf("got %d list reads and %d pages from %d processes, want about 1 read/min and a full scan",
					readings, pages, processes)
			}
		})
	}
}

func TestRecordsFoundByScanAreResolvedByNextProcess(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		keys, first, next := f.abandon(reconcileGroup, "a", 100), f.process(), f.process()
		first.lookup = neverResponds
		first.serving("a").runOnceFor(23 * time.Second)
		time.Sleep(5 * time.Minute)
		next.serving("a").runOnceFor(23 * time.Second)
		f.wantResolved(keys)
		if n := next.scans.Load(); n != 0 {
			t.Errorf("scanned %d more pages, want 0 because the records should be on the attention list", n)
		}
	})
}

func TestRunOnceOnlyReadsListsWhileAnotherProcessHoldsLease(t *testing.T) {
	t.Parallel()
	for _, holderRuns := range []bool{true, false} {
		inFleet(t, func(t *testing.T, f *fleet) {
			holder, p := f.process().serving("a"), f.process().serving("a")
			var overlapping sync.WaitGroup
			defer overlapping.Wait()
			if holderRuns {
				holder.start()
			} else {
				overlapping.Go(func() { holder.runOnceFor(time.Minute) })
			}
			time.Sleep(2 * time.Second)
			f.put("a", "asked", 1, awaitingLookup)
			saves := f.saves.Load()
			p.runOnceFor(time.Minute)
			f.wantResolved([]dedupe.Key{{Operation: "a", ID: "asked-0"}})
			if pages, more := p.scans.Load(), f.saves.Load()-saves; pages != 0 || more != 0 {
				t.Errorf("got %d scanned pages and %d checkpoint writes, want none", pages, more)
			}
		})
	}
}

func TestLongRunOnceKeepsReadingTheLists(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		p := f.process()
		p.cfg = reconcile.Config{ScanRate: 1} // The scan takes 256 s.
		p.serving("a").runOnceFor(time.Hour)
		if n := f.readings.Load(); n != 5 {
			t.Errorf("the attention list was read %d times, want 5 (once a minute)", n)
		}
	})
}

func TestJoinedBacklogIsTheSumOfItsParts(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		f.put("a", "tired", 1, exhausted)
		f.put("b", "tired", 2, exhausted)
		p := f.process().serving("a", "b")
		p.runOnceFor(time.Minute)
		if sum, b := p.group.Backlog(), p.reconcilers[1].Backlog(); sum.NeedsOperator != 3 || b.NeedsOperator != 2 {
			t.Errorf("got %+v and %+v, want 3 and 2 records", sum, b)
		}
	})
}

// A hangingStore blocks the first call of the given kind until its context is done. It has no timeout of its own.
type hangingStore struct {
	store.Store

	call string
	hung atomic.Bool
}

func (s *hangingStore) wait(ctx context.Context, call string) error {
	if call == s.call && s.hung.CompareAndSwap(false, true) {
		<-ctx.Done()
	}
	return ctx.Err()
}

func (s *hangingStore) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	call := "record"
	if strings.HasPrefix(key.ID, engine.CheckpointFingerprint) {
		call = "checkpoint"
	}
	if err := s.wait(ctx, call); err != nil {
		return store.Record{}, err
	}
	return s.Store.Load(ctx, key)
}

func (s *hangingStore) Describe() store.Capabilities {
	return store.Capabilities{
		Size: func(ctx context.Context) (store.TableSize, error) { return store.TableSize{}, s.wait(ctx, "size") },
		List: func(ctx context.Context, q store.Query) (store.Page, error) {
			call := "scan"
			if q.Attention || q.AwaitingRelay {
				call = "list"
			}
			if err := s.wait(ctx, call); err != nil {
				return store.Page{}, err
			}
			return s.Store.Describe().List(ctx, q)
		},
	}
}

// A store call must time out. Otherwise the stuck process would keep renewing its lease, and no other process would
// take over.
func TestHungStoreCallDoesNotBlockCountingOrScanning(t *testing.T) {
	t.Parallel()
	for _, call := range []string{"list", "scan", "size", "record", "checkpoint"} {
		t.Run(call, func(t *testing.T) {
			t.Parallel()
			inFleet(t, func(t *testing.T, f *fleet) {
				f.abandon(reconcileGroup, "pay", 1)
				r := newTestReconciler(t, newClient(t, &hangingStore{Store: f.table, call: call}, withoutLookups),
					withoutLookups, settings)
				defer startReconciler(t, r)()
				time.Sleep(70 * time.Minute)
				if b := r.Backlog(); !b.Fresh() || b.NeedsOperator != 1 || b.ScannedAt.IsZero() {
					t.Errorf("got %+v, want a completed scan and a fresh count of 1", b)
				}
			})
		})
	}
}

func TestRunOnceStillReadsListsWhenCheckpointLoadHangs(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		r := newTestReconciler(t, newClient(t, &hangingStore{Store: f.table, call: "checkpoint"}, withoutLookups),
			withoutLookups, settings)
		ctx, cancel := context.WithTimeout(t.Context(), 12*time.Second)
		defer cancel()
		if _, err := r.RunOnce(ctx); err == nil || !r.Backlog().Fresh() {
			t.Errorf("got %v and %+v, want an error and a fresh count", err, r.Backlog())
		}
	})
}

func TestRunOnceDoesNotReportStaleCountAsFresh(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		table, pages := &spyStore{Store: f.table}, 0
		table.setFault(func(call string) error {
			if call != "troubled" {
				return nil
			}
			if pages++; pages == 2 { // The attention list has been read, and was empty.
				return errDown
			}
			return nil
		})
		r := newTestReconciler(t, newClient(t, table, withoutLookups), withoutLookups, settings)
		runOnce := func() {
			ctx, cancel := context.WithTimeout(t.Context(), 23*time.Second)
			defer cancel()
			_, _ = r.RunOnce(ctx)
		}
		runOnce()
		f.put("pay", "tired", 1, exhausted)
		time.Sleep(time.Hour)
		runOnce()
		if b := r.Backlog(); !b.Fresh() || b.NeedsOperator != 1 {
			t.Errorf("got %+v, want a fresh count of 1", b)
		}
	})
}

// The scan has to load every record, but leaves each one unchanged because its maximum latency has not yet elapsed.
func TestScanProgressesWhenPageTakesLongerThanOneInvocation(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		f.abandon(reconcileGroup, "pay", 100)
		table := &spyStore{Store: f.table}
		table.setFault(func(string) error {
			time.Sleep(300 * time.Millisecond)
			return nil
		})
		for range 6 {
			r := newTestReconciler(t, newClient(t, table, withoutLookups),
				reconcile.Lookup(6*time.Hour, failLookup),
				config{Timeouts: engine.Timeouts{ScanSegments: 1}})
			ctx, cancel := context.WithTimeout(t.Context(), 23*time.Second)
			_, err := r.RunOnce(ctx)
			cancel()
			if err == nil && r.Backlog().ExpiredLeases == 100 {
				return
			}
			time.Sleep(5 * time.Minute)
		}
		t.Error("no scan counted all 100 expired leases")
	})
}
