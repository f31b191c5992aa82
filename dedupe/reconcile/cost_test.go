package reconcile_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// If a record is reserved by another reconciler or is waiting for its message to be redelivered, the reconciler checks
// it again as soon as it can act on it.
func TestRecordIsRecheckedAsSoonAsItIsDue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, b, w := newClient(t, memstore.New(), withoutLookups), newBank(), &eventLog{}
		runAndCrash(t, client, "taken", startStep(t, b, true))
		dedupetest.RunHandler(t.Context(), claim(t, client, "retryable").Operation,
			func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
				return dedupe.Result{}, dedupe.NotCommitted(errors.New("busy"))
			})
		time.Sleep(5 * time.Minute)
		silent := lookupRecovery(failLookup)
		if c, err := newTestReconciler(t, client, silent, settings).RunOnce(t.Context()); err != nil ||
			c.StillUnknown != 1 {
			t.Fatalf("%+v, %v", c, err)
		}
		r := newTestReconciler(t, client, lookupRecovery(b.lookup), with(func(c *config) {
			c.AttentionPollInterval, c.ScanInterval, c.Observe = 100*time.Hour, reconcile.NeverScan, w.observe
		}))
		defer startReconciler(t, r)()
		r.Enqueue(keyOf("taken"))
		r.Enqueue(keyOf("retryable"))
		time.Sleep(time.Minute)
		if got := stateOf(t, client, "taken"); got != store.StateCompleted {
			t.Errorf("record reserved by another reconciler: got %v, want completed once the reservation expired", got)
		}
		time.Sleep(24 * time.Hour)
		if w.countOf(reconcile.KindNeedsAttention) != 1 {
			t.Errorf("record that was never redelivered: got events %+v, want one KindNeedsAttention", w.snapshot())
		}
	})
}

// The owner's final write lands after the reconciler reads the record but before it reserves it. The maximum latency
// must be measured from that write.
func TestOwnerWriteBeforeReservationPostponesLookup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store, b := &spyStore{Store: memstore.New()}, newBank()
		client := newClient(t, store, withoutLookups)
		report := make(chan struct{})
		var wrote, lookedUp time.Time
		op := claim(t, client, 1).Operation
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			dedupetest.RunHandler(t.Context(), op, inStep(func(context.Context, string) (string, error) {
				store.setFault(func(string) error { return errDown }) // Make the owner's lease renewals fail.
				<-report
				store.setFault(func(string) error { return nil })
				return "", errBankDown
			}))
			wrote = time.Now()
		}()
		mine := &spyStore{Store: store.Store}
		mine.setFault(func(call string) error {
			if call == "swap" && wrote.IsZero() { // The reconciler has read the record, so let the owner write.
				close(report)
				<-ended
			}
			return nil
		})
		find := func(ctx context.Context, q reconcile.Query) (string, bool, error) {
			lookedUp = time.Now()
			return b.lookup(ctx, q)
		}
		by := reconcile.Lookup(2*time.Minute, reconcile.Step(step, find))
		r := newTestReconciler(t, newClient(t, mine, withoutLookups), by, settings)
		time.Sleep(4 * time.Minute)
		stop := startReconciler(t, r)
		r.Enqueue(keyOf(1))
		time.Sleep(10 * time.Minute)
		stop()
		if lookedUp.IsZero() || lookedUp.Before(wrote.Add(2*time.Minute)) {
			t.Errorf("the lookup ran %v after the owner's last write, want at least 2m", lookedUp.Sub(wrote))
		}
	})
}

// The reconciler rarely or never loads records that belong to other operations or are waiting for an operator.
func TestRecordsTheReconcilerCannotResolveAreRarelyLoaded(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store, b := &spyStore{Store: memstore.New()}, newBank()
		client := newClient(t, store, withoutLookups)
		for i, operation := range []string{"other", "other", "pay"} {
			key := dedupe.Key{Operation: operation, ID: fmt.Sprint("k-", i)}
			a, err := dedupetest.EngineOf(client).Claim(t.Context(), engine.ClaimRequest{Key: key, Digest: "v1:same"})
			if err != nil {
				t.Fatal(err)
			}
			if i > 0 { // The first record stays in progress, and the other two need attention.
				dedupetest.RunHandler(t.Context(), a.Operation,
					inStep(func(context.Context, string) (string, error) { return "", errBankDown }))
			}
		}
		silent := lookupRecovery(func(ctx context.Context, q reconcile.Query) (string, bool, error) {
			_, _, _ = b.lookup(ctx, q)
			return failLookup(ctx, q)
		})
		store.loads.Store(0)
		stop := startReconciler(t, newTestReconciler(t, client, silent, with(func(c *config) {
			c.AttentionPollInterval, c.ScanInterval, c.ScanSegments, c.MaxLookups = time.Second, time.Second, 1, 1
		})))
		time.Sleep(150 * time.Minute)
		stop()
		if b.lookups() != 1 {
			t.Errorf("got %d lookups, want one", b.lookups())
		}
		if n := store.loads.Load(); n > 10 { // Allow for reads around the maximum latency and occasional rechecks.
			t.Errorf("got %d reads in 150 minutes, want at most 10", n)
		}
	})
}

// The reconciler buffers a limited number of enqueued keys. It drops the rest and relies on the attention list instead.
func TestEnqueueDropsKeysBeyondItsLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := &spyStore{Store: memstore.New()}
		r := newTestReconciler(t, newClient(t, store, withoutLookups), lookupRecovery(newBank().lookup), settings)
		for i := range 12_000 {
			r.Enqueue(keyOf(i))
		}
		stop := startReconciler(t, r)
		time.Sleep(time.Second)
		stop()
		if n := store.loads.Load(); n != 10_000 {
			t.Errorf("got %d reads, want 10,000", n)
		}
	})
}

// A panic in the Observe callback does not stop the reconciler, and a shutdown is not reported as an error.
func TestObserverPanicAndShutdownCauseNoErrorEvents(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, b, w := newClient(t, memstore.New(), withoutLookups), newBank(), &eventLog{}
		runAndCrash(t, client, 1, startStep(t, b, true))
		time.Sleep(5 * time.Minute)
		stop := startReconciler(t, newTestReconciler(t, client, lookupRecovery(b.lookup), with(func(c *config) {
			c.ScanInterval, c.ScanSegments = time.Second, 1
			c.Observe = func(ctx context.Context, e reconcile.Event) {
				w.observe(ctx, e)
				panic("a fault of the callback")
			}
		})))
		time.Sleep(time.Minute)
		stop()
		if got := stateOf(t, client, 1); got != store.StateCompleted || w.countOf(reconcile.KindError) != 0 {
			t.Errorf("got state %v and events %+v, want completed and no error events", got, w.events)
		}
	})
}

// Once the backoff between lookups reaches its maximum, it stays there no matter how many more lookups fail.
func TestLookupBackoffStaysAtMaximum(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client := newClient(t, memstore.New(), withoutLookups)
		runAndCrash(t, client, 1, startStep(t, newBank(), false))
		var last time.Time
		lookedUp := 0
		by := lookupRecovery(func(context.Context, reconcile.Query) (string, bool, error) {
			if lookedUp++; lookedUp > 10 && time.Since(last) < time.Hour {
				t.Errorf("lookup %d ran %v after the previous one, want at least 1h", lookedUp, time.Since(last))
			}
			last = time.Now()
			return "", false, errBankDown
		})
		stop := startReconciler(t, newTestReconciler(t, client, by, with(func(c *config) {
			c.MaxLookups = 100
			c.AttentionPollInterval = 5 * time.Minute
			c.ScanInterval = 12 * time.Hour // Hourly scans would cost seconds of CPU.
		})))
		time.Sleep(150 * time.Hour)
		stop()
		if lookedUp != 100 {
			t.Errorf("got %d lookups, want 100", lookedUp)
		}
	})
}
