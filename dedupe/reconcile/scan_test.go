package reconcile_test

import (
	"context"
	"errors"
	"sync/atomic"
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

// The messages for these records are lost, so there is no redelivery and only the scan can find them.
func TestScanFindsAbandonedRecords(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for name, c := range map[string]struct {
		recovery dedupe.Recovery
		leave    func(t *testing.T, client *dedupe.Client, b *bank)
		want     store.State
		troubled bool
	}{
		"in progress, at most once": {dedupe.AtMostOnce(), func(t *testing.T, client *dedupe.Client, b *bank) {
			t.Helper()
			runAndCrash(t, client, 1, startStep(t, b, true))
		}, store.StateUnknown, true},
		"in progress, started": {withoutLookups, func(t *testing.T, client *dedupe.Client, b *bank) {
			t.Helper()
			runAndCrash(t, client, 1, startStep(t, b, true))
		}, store.StateCompleted, false},
		"in progress, nothing started": {withoutLookups, func(t *testing.T, client *dedupe.Client, _ *bank) {
			t.Helper()
			// The first claim of a Call also starts its step, so only a later attempt can crash with no step started.
			dedupetest.RunHandler(t.Context(), claim(t, client, 1).Operation,
				dedupetest.HandlerReturning(errors.New("boom")))
			runAndCrash(t, client, 1, func(context.Context, *dedupe.Operation) {})
		}, store.StateRetryable, true},
		"in progress, rerun": {dedupe.AtLeastOnce(), func(t *testing.T, client *dedupe.Client, _ *bank) {
			t.Helper()
			runAndCrash(t, client, 1, func(context.Context, *dedupe.Operation) {})
		}, store.StateRetryable, true},
		"retryable": {dedupe.AtLeastOnce(), func(t *testing.T, client *dedupe.Client, _ *bank) {
			t.Helper()
			dedupetest.RunHandler(t.Context(), claim(t, client, 1).Operation,
				func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
					return dedupe.Result{}, errors.New("boom")
				})
		}, store.StateRetryable, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				client, b, w := newClient(t, memstore.New(), c.recovery), newBank(), &eventLog{}
				c.leave(t, client, b)
				defer startReconciler(t, newTestReconciler(t, client, lookupRecovery(b.lookup),
					with(func(c *config) { c.Observe = w.observe })))()
				time.Sleep(20 * time.Hour)
				if c.troubled && stateOf(t, client, 1) == store.StateRetryable &&
					w.countOf(reconcile.KindNeedsAttention) != 0 {
					t.Errorf("record was listed before AttentionAfter had passed")
				}
				time.Sleep(10 * time.Hour)
				rec, err := engine.FromClient(client).Load(t.Context(), keyOf(1))
				if err != nil || rec.State != c.want || (rec.Attention.Reasons != 0) != c.troubled {
					t.Errorf("got state %v, attention reasons %v, error %v; want %v, needs attention: %t",
						rec.State, rec.Attention.Reasons, err, c.want, c.troubled)
				}
				if want := map[bool]int{true: 1}[c.troubled]; w.countOf(reconcile.KindNeedsAttention) != want {
					t.Errorf("listed %d times, want %d", w.countOf(reconcile.KindNeedsAttention), want)
				}
				if n := w.countOf(reconcile.KindError); n != 0 {
					t.Errorf("%d errors: %+v", n, w.snapshot())
				}
			})
		})
	}
}

// The worker crashed before sending its outbox messages, and the incoming message is never redelivered.
func TestUnsentMessagesAreSent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var down atomic.Int64
		down.Store(1)
		sent := map[string]*atomic.Int64{"one": {}, "two": {}}
		send := func(_ context.Context, batch store.OutboxBatch) error {
			if down.Load() > 0 {
				return errors.New("no queue")
			}
			if !batch.Replayed || len(batch.Messages) != 1 {
				t.Errorf("got %+v", batch)
			}
			sent[string(batch.Messages[0].Body)].Add(1)
			return nil
		}
		client, w := newClientWith(t, memstore.New(), dedupe.AtLeastOnce(),
			dedupe.Config{Sender: outbox.SendFunc(send)}), &eventLog{}
		dedupetest.RunHandler(t.Context(), claim(t, client, 1).Operation,
			func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				return dedupe.Result{}, errors.Join(outbox.Send(ctx, op,
					dedupe.OutboxMessage{To: "q", Body: []byte("one")}),
					outbox.Send(ctx, op, dedupe.OutboxMessage{To: "q", Body: []byte("two")}))
			})
		defer startReconciler(t, newTestReconciler(t, client, lookupRecovery(newBank().lookup), with(func(c *config) {
			c.ScanInterval, c.ScanSegments, c.Observe = 10*time.Second, 1, w.observe
		})))()
		time.Sleep(time.Minute)
		if w.countOf(reconcile.KindNotSent) != 0 {
			t.Errorf("reconciler tried to send the messages while their worker could still be sending them")
		}
		time.Sleep(time.Minute)
		if w.countOf(reconcile.KindNotSent) == 0 {
			t.Error("the failed send was not reported")
		}
		down.Store(0)
		time.Sleep(time.Hour)
		one, two, told := sent["one"].Load(), sent["two"].Load(), w.countOf(reconcile.KindSent)
		if one != 1 || two != 1 || told != 1 {
			t.Errorf("messages were sent %d and %d times and reported %d times, want once each", one, two, told)
		}
	})
}

// A redelivery can complete an operation just before the reconciler checks it. The reconciler must leave the outbox
// messages to that worker until its lease expires.
func TestOutboxIsNotResentUntilWorkerLeaseExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var sent atomic.Int64
		client := newClientWith(t, memstore.New(), dedupe.AtLeastOnce(), dedupe.Config{
			Sender: outbox.SendFunc(func(context.Context, store.OutboxBatch) error { sent.Add(1); return nil }),
		})
		dedupetest.RunHandler(t.Context(), claim(t, client, 1).Operation,
			func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				return dedupe.Result{}, outbox.Send(ctx, op, dedupe.OutboxMessage{To: "q"})
			})
		r := newTestReconciler(t, client, lookupRecovery(newBank().lookup), with(func(*config) {}))
		defer startReconciler(t, r)()
		r.Enqueue(keyOf(1))
		time.Sleep(time.Minute)
		if n := sent.Load(); n != 0 {
			t.Errorf("sent %d times before the worker's lease expired, want 0", n)
		}
		time.Sleep(time.Minute)
		if n := sent.Load(); n != 1 {
			t.Errorf("sent %d times after the worker's lease expired, want once", n)
		}
	})
}

// If a store call fails or panics, the reconciler keeps running and retries it.
func TestReconcilerRecoversFromStoreOutage(t *testing.T) {
	t.Parallel()
	for _, call := range []string{"load", "swap", "troubled", "panic in load", "panic in troubled"} {
		t.Run(call, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				store, w, b := &spyStore{Store: memstore.New()}, &eventLog{}, newBank()
				client := newClient(t, store, withoutLookups)
				for i := range 10 {
					runAndCrash(t, client, i, startStep(t, b, i < 5))
				}
				time.Sleep(5 * time.Minute)
				for i := range 10 {
					claim(t, client, i)
				}
				store.setFault(func(c string) error {
					if call == "panic in "+c {
						panic("a fault of the store")
					}
					if c == call {
						return errDown
					}
					return nil
				})
				defer startReconciler(t, newTestReconciler(t, client, lookupRecovery(b.lookup),
					with(func(c *config) { c.Observe = w.observe })))()
				time.Sleep(10 * time.Minute)
				if w.countOf(reconcile.KindError) == 0 || w.countOf(reconcile.KindResolved) != 0 {
					t.Errorf("reported %d errors and %d resolutions, want errors only",
						w.countOf(reconcile.KindError), w.countOf(reconcile.KindResolved))
				}
				store.setFault(func(string) error { return nil })
				time.Sleep(10 * time.Minute)
				if n := w.countOf(reconcile.KindResolved); n != 10 || b.lookups() != 10 {
					t.Errorf("%d resolved with %d lookups, want 10 and 10", n, b.lookups())
				}
			})
		})
	}
}

// If the store does not support listing, the reconciler reports an error, but Enqueue still works.
func TestEnqueueWorksIfStoreCannotList(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, b, w := newClient(t, unlistableStore{memstore.New()}, withoutLookups), newBank(), &eventLog{}
		runAndCrash(t, client, 1, startStep(t, b, true))
		time.Sleep(5 * time.Minute)
		r := newTestReconciler(t, client, lookupRecovery(b.lookup), with(func(c *config) { c.Observe = w.observe }))
		if _, err := r.RunOnce(t.Context()); !errors.Is(err, dedupe.ErrMisconfigured) {
			t.Errorf("got %v, want %v", err, dedupe.ErrMisconfigured)
		}
		defer startReconciler(t, r)()
		r.Enqueue(keyOf(1))
		time.Sleep(time.Second)
		if got := stateOf(t, client, 1); got != store.StateCompleted || w.countOf(reconcile.KindError) == 0 {
			t.Errorf("got state %v and events %+v, want completed and a listing error", got, w.snapshot())
		}
	})
}

// A series of short-lived processes eventually finds every record, even though each scans only a small part of the
// table.
func TestShortLivedProcessesCompleteTheScan(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, b := newClient(t, memstore.New(), withoutLookups), newBank()
		for i := range 600 {
			runAndCrash(t, client, i, startStep(t, b, true))
		}
		time.Sleep(5 * time.Minute)
		for range 1000 {
			stop := startReconciler(t, newTestReconciler(t, client, lookupRecovery(b.lookup), with(func(c *config) {
				c.ScanRate, c.ScanInterval = 1, 10*time.Minute
			})))
			time.Sleep(20 * time.Second)
			stop()
		}
		if n := b.lookups(); n != 600 {
			t.Errorf("%d records were never seen", 600-n)
		}
	})
}

// After an error, the scan resumes where it left off. Otherwise, intermittent store failures would keep it from ever
// reaching the end of a segment.
func TestScanResumesAfterAnError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store, b := &spyStore{Store: memstore.New()}, newBank()
		client := newClient(t, store, withoutLookups)
		for i := range 200 {
			runAndCrash(t, client, i, startStep(t, b, true))
		}
		time.Sleep(5 * time.Minute)
		calls := 0
		store.setFault(func(call string) error {
			if call == "scan" {
				if calls++; calls%3 == 0 {
					return errDown
				}
			}
			return nil
		})
		stop := startReconciler(t, newTestReconciler(t, client, lookupRecovery(b.lookup), with(func(c *config) {
			c.ScanRate, c.ScanSegments, c.ScanInterval = 10, 1, time.Minute
		})))
		time.Sleep(time.Hour)
		stop()
		if n := b.lookups(); n != 200 {
			t.Errorf("scan found %d records, want 200", n)
		}
	})
}

// A segment that always fails does not prevent the other segments from being scanned.
func TestScanSkipsUnreadableSegment(t *testing.T) {
	t.Parallel()
	for _, once := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			store, b := &faultySegment{Store: memstore.New(), segment: 2}, newBank()
			client := newClient(t, store, withoutLookups)
			for i := range 100 {
				runAndCrash(t, client, i, startStep(t, b, true))
			}
			time.Sleep(5 * time.Minute)
			w := &eventLog{}
			r := newTestReconciler(t, client, lookupRecovery(b.lookup), with(func(c *config) {
				c.ScanSegments = 4
				c.Observe = w.observe
			}))
			if once {
				if _, err := r.RunOnce(t.Context()); err == nil {
					t.Error("RunOnce succeeded even though a segment could not be read")
				}
			} else {
				stop := startReconciler(t, r)
				time.Sleep(24 * time.Hour)
				stop()
			}
			if n := b.lookups(); n < 60 || n >= 100 {
				t.Errorf("once=%t: found %d of 100 records, want those in the three readable segments", once, n)
			}
			if w.countOf(reconcile.KindScanLate) == 0 {
				t.Errorf("once=%t: no KindScanLate event was reported for the skipped segment", once)
			}
		})
	}
}

// ScanRate is enforced even when the records are spread over many small segments.
func TestSmallSegmentsArePaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, b := newClient(t, memstore.New(), dedupe.AtLeastOnce()), newBank()
		for i := range 1000 {
			pay(t, client, b, i)
		}
		start := time.Now()
		_, err := newTestReconciler(t, client, lookupRecovery(b.lookup),
			with(func(c *config) { c.ScanRate = 50 })).RunOnce(t.Context())
		if err != nil {
			t.Error(err)
		}
		if took := time.Since(start); took < 19*time.Second || took > 23*time.Second {
			t.Errorf("scan took %v, want about 20s (1000 records at 50 per second)", took)
		}
	})
}
