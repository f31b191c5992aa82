package reconcile_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// If the owner records its outcome while a lookup is in progress, the owner wins and the lookup result is discarded.
func TestLookupResultIsDiscardedIfOwnerCompletesFirst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		records, w, b := &spyStore{Store: memstore.New()}, &eventLog{}, newBank()
		client := newClient(t, records, withoutLookups)
		lookedUp, reported := make(chan struct{}), make(chan struct{})
		by := lookupRecovery(func(ctx context.Context, q reconcile.Query) (string, bool, error) {
			close(lookedUp)
			<-reported
			return b.lookup(ctx, q) // This returns "not found", which is now wrong.
		})
		op := claim(t, client, 1).Operation
		go func() {
			defer close(reported)
			dedupetest.RunHandler(t.Context(), op, inStep(func(context.Context, string) (string, error) {
				records.setFault(func(string) error { return errDown }) // Block renewals so that the lease expires.
				<-lookedUp
				records.setFault(func(string) error { return nil })
				return "its own", nil
			}))
		}()
		other := newClient(t, records.Store, withoutLookups)
		defer startReconciler(t, newTestReconciler(t, other, by, with(func(c *config) {
			c.ScanInterval, c.ScanSegments, c.Observe = time.Second, 1, w.observe
		})))()
		time.Sleep(10 * time.Minute)
		rec, err := engine.FromClient(other).Load(t.Context(), keyOf(1))
		if err != nil || rec.State != store.StateCompleted || string(rec.Result.Body) != `"its own"` {
			t.Errorf("got %+v, %v; want the record completed by its owner", rec, err)
		}
		if w.countOf(reconcile.KindDiscarded) != 1 || w.countOf(reconcile.KindResolved) != 0 || b.lookups() != 1 {
			t.Errorf("got events %+v, want one discarded result", w.snapshot())
		}
	})
}

// The reconciler reads a record with no steps, so it intends only to add it to the attention list. Then a delayed write
// from the owner adds a step. The reconciler must start over before looking that step up, because it has not yet
// acquired a lease or, with Void, generated new keys.
func TestLateStepIsLookedUpOnlyUnderAReconcileLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		records, b := &spyStore{Store: memstore.New()}, newBank()
		client := newClient(t, records.Store, withoutLookups)
		runAndCrash(t, client, 1, func(context.Context, *dedupe.Operation) {})
		time.Sleep(25 * time.Hour)
		lateStep := sync.OnceFunc(func() {
			rec := recordOf(t, client, 1)
			next := rec.Clone()
			next.Revision, next.Steps = "late", []store.Step{{Name: step, StartedAt: rec.Lease.ClaimedAt}}
			if _, err := records.Store.CompareAndSwap(t.Context(), rec.Key, store.AtRevision(rec.Revision),
				next); err != nil {
				t.Error(err)
			}
		})
		records.setFault(func(call string) error {
			if call == "swap" && records.loads.Load() > 0 { // Writes before the first load are checkpoints.
				lateStep()
			}
			return nil
		})
		find := func(ctx context.Context, q reconcile.Query) (string, bool, error) {
			if recordOf(t, client, 1).Reconcile.Owner == "" {
				t.Error("lookup ran without a reconcile lease on the record")
			}
			return b.lookup(ctx, q)
		}
		r := newTestReconciler(t, newClient(t, records, withoutLookups), lookupRecovery(find),
			with(func(c *config) { c.AttentionPollInterval, c.ScanInterval = 100*time.Hour, reconcile.NeverScan }))
		defer startReconciler(t, r)()
		r.Enqueue(keyOf(1))
		time.Sleep(time.Second)
		if got := stateOf(t, client, 1); got != store.StateRetryable || b.lookups() != 1 {
			t.Errorf("got %v after %d lookups, want retryable after one", got, b.lookups())
		}
	})
}

// A reconciler crashes during the last allowed lookup, before it can report KindGivenUp. The next reconciler to see the
// record reports that event once and does not run another lookup.
func TestGivingUpIsReportedAfterCrashDuringLastLookup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, b, w := newClient(t, memstore.New(), withoutLookups), newBank(), &eventLog{}
		makeUnknown(t, client, 1)
		time.Sleep(5 * time.Minute)
		_, err := engine.BeginReconcile(t.Context(), dedupetest.EngineOf(client), keyOf(1),
			engine.ReconcileOptions{Lease: 10 * time.Minute, ReconcileGroup: reconcileGroup})
		if err != nil {
			t.Fatal(err)
		}
		r := newTestReconciler(t, client, lookupRecovery(b.lookup),
			with(func(c *config) { c.MaxLookups, c.Observe = 1, w.observe }))
		stop := startReconciler(t, r)
		time.Sleep(10 * time.Minute)
		if n := w.countOf(reconcile.KindGivenUp); n != 0 {
			t.Error("reconciler gave up while the last lookup could still return")
		}
		for range 100 {
			time.Sleep(time.Minute)
			r.Enqueue(keyOf(1))
		}
		stop()
		if n := w.countOf(reconcile.KindGivenUp); n != 1 || b.lookups() != 0 {
			t.Errorf("got %d KindGivenUp events and %d lookups, want 1 and 0", n, b.lookups())
		}
	})
}

// A lookup result is still written if the store is briefly unavailable or the response to the write is lost.
func TestLookupResultSurvivesBriefStoreOutage(t *testing.T) {
	t.Parallel()
	for _, call := range []string{"swap", "response of swap"} {
		t.Run(call, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				store, w, b := &spyStore{Store: memstore.New()}, &eventLog{}, newBank()
				client := newClient(t, store, withoutLookups)
				runAndCrash(t, client, 1, startStep(t, b, true))
				time.Sleep(5 * time.Minute)
				by := lookupRecovery(func(ctx context.Context, q reconcile.Query) (string, bool, error) {
					down := time.Now()
					store.setFault(func(c string) error {
						if (c == call || c == "swap" && call != c && time.Since(down) > 0) &&
							time.Since(down) < 3*time.Second {
							return errDown
						}
						return nil
					})
					return b.lookup(ctx, q)
				})
				c, err := newTestReconciler(t, client, by,
					with(func(c *config) { c.Observe = w.observe })).RunOnce(t.Context())
				if err != nil || c.Completed != 1 || c.Errors+c.Discarded != 0 || b.lookups() != 1 {
					t.Errorf("got %+v, %v after %d lookups; want 1 completed record and 1 lookup", c, err, b.lookups())
				}
			})
		})
	}
}

// If cancellation interrupts the read of a record, the next pass must retry it instead of leaving it to an operator.
func TestCanceledReadIsRetriedOnNextPass(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store, b := &spyStore{Store: memstore.New()}, newBank()
		client := newClient(t, store, withoutLookups)
		makeUnknown(t, client, 1)
		time.Sleep(5 * time.Minute)
		ctx, cancel := context.WithCancel(t.Context())
		store.setFault(func(call string) error {
			if call == "load" {
				cancel()
				return context.Canceled
			}
			return nil
		})
		r := newTestReconciler(t, client, lookupRecovery(b.lookup), settings)
		if c, _ := r.RunOnce(ctx); c.Retryable != 0 {
			t.Fatalf("got %+v, want no records resolved", c)
		}
		store.setFault(func(string) error { return nil })
		if c, err := r.RunOnce(t.Context()); err != nil || c.Retryable != 1 {
			t.Errorf("got %+v, %v; want one retryable record", c, err)
		}
	})
}

// Two reconcilers read a record concurrently, and one of them acquires the lease and crashes. The other must run the
// lookup when that lease expires, not an hour later.
func TestLoserOfLeaseRaceRetriesWhenLeaseExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		records, b := memstore.New(), newBank()
		client, mine := newClient(t, records, withoutLookups), &spyStore{Store: records}
		makeUnknown(t, client, 1)
		time.Sleep(5 * time.Minute)
		taken := false
		mine.setFault(func(call string) error {
			if call == "swap" && !taken { // after this reconciler reads the record, before it acquires the lease
				taken = true
				_, err := engine.BeginReconcile(t.Context(), dedupetest.EngineOf(client), keyOf(1),
					engine.ReconcileOptions{Lease: time.Minute, ReconcileGroup: reconcileGroup})
				if err != nil {
					t.Error(err)
				}
			}
			return nil
		})
		stop := startReconciler(t, newTestReconciler(t, newClient(t, mine, withoutLookups), lookupRecovery(b.lookup),
			settings))
		time.Sleep(3 * time.Minute)
		stop()
		if got := stateOf(t, client, 1); !taken || got != store.StateRetryable {
			t.Errorf("state is %v (leased by another reconciler: %t), want retryable", got, taken)
		}
	})
}

// While too many lookups are hung, the reconciler must not lease records. Each lease counts as an attempt, so it could
// otherwise give up on a record without ever looking it up.
func TestRecordIsNotLeasedUnlessLookupCanStart(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client := newClient(t, memstore.New(), withoutLookups)
		for i := range 5 {
			makeUnknown(t, client, i)
		}
		hang := make(chan struct{})
		defer close(hang)
		by := lookupRecovery(func(context.Context, reconcile.Query) (string, bool, error) {
			<-hang
			return "", false, nil
		})
		defer startReconciler(t, newTestReconciler(t, client, by, with(func(c *config) {
			c.LookupWorkers, c.MaxLookups = 1, 10
			c.AttentionPollInterval = 5 * time.Minute
			c.ScanInterval = reconcile.NeverScan // Days of scans would cost seconds of CPU.
		})))()
		time.Sleep(48 * time.Hour)
		lookups := 0
		for i := range 5 {
			rec, err := engine.FromClient(client).Load(t.Context(), keyOf(i))
			if err != nil {
				t.Fatal(err)
			}
			lookups += rec.Reconcile.Attempts
		}
		if lookups != 5 {
			t.Errorf("got %d reconcile attempts, want 5 (one for each lookup that started)", lookups)
		}
	})
}

// A sender that blocks until its context is done must not tie up a worker forever.
func TestBlockedSenderDoesNotBlockLookups(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, b := newClientWith(t, memstore.New(), withoutLookups, dedupe.Config{
			Sender: outbox.SendFunc(func(ctx context.Context, _ store.OutboxBatch) error {
				<-ctx.Done()
				return ctx.Err()
			}),
		}), newBank()
		dedupetest.RunHandler(t.Context(), claim(t, client, 1).Operation,
			func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				return dedupe.Result{}, outbox.Send(ctx, op, dedupe.OutboxMessage{To: "q", Body: []byte("one")})
			})
		cfg := with(func(c *config) {
			c.LookupWorkers, c.ScanInterval, c.ScanSegments = 1, time.Second, 1
		})
		time.Sleep(5 * time.Minute)
		defer startReconciler(t, newTestReconciler(t, client, lookupRecovery(b.lookup), cfg))()
		time.Sleep(time.Second)
		makeUnknown(t, client, 2)
		time.Sleep(5 * time.Minute)
		if got := stateOf(t, client, 2); got != store.StateRetryable {
			t.Errorf("second record is %v, want retryable despite the blocked sender", got)
		}
	})
}

// One operation's lookup functions would report another operation's steps as "not found", which would cause the side
// effect to be repeated.
func TestLookupIfDueSkipsEarlyCallsAndOtherOperations(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		by := reconcile.Lookup(maxLatency, reconcile.Step(step, newBank().lookup)).WithMaxSearchLag(0)
		client := newClient(t, memstore.New(), by)
		makeUnknown(t, client, 1)
		lookups := func(operation string) bool {
			r, err := reconcile.New(client, operation, by, reconcile.Config{})
			if err != nil {
				t.Fatal(err)
			}
			return engine.HooksOf(r).LookupIfDue(t.Context(), recordOf(t, client, 1))
		}
		if lookups("pay") {
			t.Error("LookupIfDue ran a lookup before the maximum latency had elapsed")
		}
		time.Sleep(3 * time.Minute)
		if lookups("refund") {
			t.Error("LookupIfDue looked up a record that belongs to another operation")
		}
		if tried, state := lookups("pay"), stateOf(t, client, 1); !tried || state != store.StateRetryable {
			t.Errorf("got %v and %v, want a lookup that makes the record retryable", tried, state)
		}
	})
}
