package reconcile_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestScanContinuesWhenCheckpointWriteResponseIsLost(t *testing.T) {
	t.Parallel()
	for name, lost := range map[string]int64{"first write": 1, "renewal": 2, "release": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				table := newLargeTable(72e6, true) // This size requires scanning 1,000 records per second.
				var writes atomic.Int64
				table.setFault(func(call string) error {
					if call == "response of swap" && writes.Add(1) == lost {
						return errDown
					}
					return nil
				})
				for range 2 {
					before := table.total()
					ctx, cancel := context.WithTimeout(t.Context(), 100*time.Second)
					_, err := table.reconciler(t, reconcile.Config{}).RunOnce(ctx)
					cancel()
					if read := table.total() - before; err != nil || read < 60_000 {
						t.Errorf("got %d records and %v, want at least 60,000 (about 66 s of scanning)", read, err)
					}
				}
			})
		})
	}
}

func TestShutdownDuringRenewalStillReleasesLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		table := newLargeTable(72e6, true)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var writes atomic.Int64
		table.setFault(func(call string) error {
			if call == "response of swap" && writes.Add(1) == 2 {
				stop()
				return ctx.Err()
			}
			return nil
		})
		_, _ = table.reconciler(t, reconcile.Config{}).RunOnce(ctx)

		before := table.total()
		next, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := table.reconciler(t, reconcile.Config{}).RunOnce(next); err != nil || table.total() == before {
			t.Errorf("got %d records and %v, want the next run to scan", table.total()-before, err)
		}
	})
}

// slowLists is a store that takes 5 s to return either the attention list or the list of unsent messages.
type slowLists struct{ store.Store }

func (slowLists) Describe() store.Capabilities {
	return store.Capabilities{List: func(ctx context.Context, _ store.Query) (store.Page, error) {
		backoff.Sleep(ctx, 5*time.Second)
		return store.Page{}, ctx.Err()
	}}
}

func TestInfrequentShortRunsEventuallyFinishSlowLists(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newTestReconciler(t, newClient(t, slowLists{memstore.New()}, withoutLookups), withoutLookups,
			config{Config: reconcile.Config{ScanInterval: reconcile.NeverScan}})
		for range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), 23*time.Second) // enough time to read one list
			_, _ = r.RunOnce(ctx)
			cancel()
			time.Sleep(15 * time.Minute)
		}
		if r.Backlog().CountedAt.IsZero() {
			t.Error("none of the runs read the list of unsent messages")
		}
	})
}
