package reconcile_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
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

// The maximum latency is measured from the lease's expiry or the owner's last write, whichever is later.
func TestLookupWaitsForMaxLatency(t *testing.T) {
	t.Parallel()
	for name, late := range map[string]time.Duration{"crash": 0, "late write by the owner": 61 * time.Second} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				client, start := newClient(t, memstore.New(), withoutLookups), time.Now()
				var lookedUp time.Duration // read only after the reconciler stops
				by := lookupRecovery(func(context.Context, reconcile.Query) (string, bool, error) {
					lookedUp = time.Since(start)
					return "", false, nil
				})
				r := newTestReconciler(t, client, by, settings)
				stop := startReconciler(t, r)
				want := 120 * time.Second
				if late == 0 {
					runAndCrash(t, client, 1, startStep(t, newBank(), false))
				} else {
					dedupetest.RunHandler(t.Context(), claim(t, client, 1).Operation,
						inStep(func(context.Context, string) (string, error) {
							time.Sleep(late)
							return "", errBankDown
						}))
					// The lease was last renewed at 60s, so it expires at 120s, after the owner's last write.
					want = 180 * time.Second
				}
				for range 400 {
					r.Enqueue(keyOf(1))
					time.Sleep(time.Second)
				}
				stop()
				if lookedUp < want || lookedUp > want+2*time.Second {
					t.Errorf("lookup ran after %v, want %v", lookedUp, want)
				}
			})
		})
	}
}

// A key passed to Enqueue is processed as soon as it is due, without waiting for the next poll of the attention list.
// Enqueuing it repeatedly costs at most one read.
func TestEnqueuedKeyIsProcessedWhenDue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		records := &spyStore{Store: memstore.New()}
		client, b := newClient(t, records, withoutLookups), newBank()
		runAndCrash(t, client, 1, startStep(t, b, true))
		time.Sleep(70 * time.Second)
		claim(t, client, 1) // This claim detects that the record was abandoned.
		r := newTestReconciler(t, client, lookupRecovery(b.lookup),
			with(func(c *config) { c.AttentionPollInterval, c.ScanInterval = 24*time.Hour, reconcile.NeverScan }))
		defer startReconciler(t, r)()
		synctest.Wait() // Let the first poll of the attention list finish.
		records.loads.Store(0)
		for range 45 {
			r.Enqueue(keyOf(1))
			r.Enqueue(dedupe.Key{Operation: "another", ID: "k-1"})
			time.Sleep(time.Second)
		}
		if got := stateOf(t, client, 1); got != store.StateUnknown {
			t.Fatalf("state is %v before the maximum latency has elapsed, want unknown", got)
		}
		if n := records.loads.Load(); n > 2 { // one by stateOf, and at most one by the reconciler
			t.Errorf("got %d reads for 90 Enqueue calls, want at most 2", n)
		}
		time.Sleep(10 * time.Second)
		if got := stateOf(t, client, 1); got != store.StateCompleted {
			t.Errorf("state is %v, want completed", got)
		}
	})
}

// If a lookup returns a result during shutdown, the result is still written. A lookup that returns a cancellation error
// leaves the outcome unknown.
func TestLookupResultIsWrittenDuringShutdown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, b := newClient(t, memstore.New(), withoutLookups), newBank()
		runAndCrash(t, client, "resolved", startStep(t, b, true))
		runAndCrash(t, client, "cancelled", startStep(t, b, true))
		lookedUp := make(chan struct{}, 2)
		by := lookupRecovery(func(ctx context.Context, q reconcile.Query) (string, bool, error) {
			lookedUp <- struct{}{}
			<-ctx.Done()
			if q.OperationKey == keyOf("cancelled") {
				return "", false, ctx.Err()
			}
			return b.lookup(ctx, q)
		})
		time.Sleep(5 * time.Minute)
		stop := startReconciler(t,
			newTestReconciler(t, client, by, with(func(c *config) {
				c.ScanInterval, c.ScanSegments = 10*time.Second, 1
			})))
		<-lookedUp
		<-lookedUp
		stop()
		a, c := stateOf(t, client, "resolved"), stateOf(t, client, "cancelled")
		if a != store.StateCompleted || c != store.StateUnknown {
			t.Errorf("states are %v and %v, want completed and unknown", a, c)
		}
	})
}

// The reconciler abandons hung lookups. Once their number reaches a limit, it stops starting new ones but keeps
// running.
func TestHungLookupsAreBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, w := newClient(t, memstore.New(), withoutLookups), &eventLog{}
		for i := range 20 {
			runAndCrash(t, client, i, startStep(t, newBank(), false))
		}
		hang := make(chan struct{})
		by := lookupRecovery(func(context.Context, reconcile.Query) (string, bool, error) {
			<-hang
			return "", false, nil
		})
		r := newTestReconciler(t, client, by, with(func(c *config) { c.LookupWorkers, c.Observe = 2, w.observe }))
		time.Sleep(5 * time.Minute)
		if _, err := r.RunOnce(t.Context()); err != nil {
			t.Fatal(err)
		}
		if c := r.Counts(); c.HungNow != 10 || c.Hung != 10 || c.StillUnknown != 20 {
			t.Errorf("got %+v, want 10 hung lookups and 20 outcomes still unknown", c)
		}
		close(hang)
		synctest.Wait()
		if c := r.Counts(); c.HungNow != 0 || c.Retryable != 0 {
			t.Errorf("got %+v, want no hung lookups and all late results ignored", c)
		}
	})
}

// A record can change after the reconciler has scheduled its next check. If a new attempt leaves the outcome unknown,
// the lookup must run when it is due, not at the time that was scheduled for the previous attempt.
func TestPreviouslyScheduledCheckDoesNotDelayLookup(t *testing.T) {
	t.Parallel()
	for name, earlier := range map[string]func(*testing.T, *dedupe.Client, *testReconciler){
		// This happens when the scan finds a stalled worker that later releases its claim.
		"retryable, next check in a day": func(t *testing.T, client *dedupe.Client, r *testReconciler) {
			t.Helper()
			dedupetest.RunHandler(t.Context(), claim(t, client, 1).Operation,
				func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
					return dedupe.Result{}, errDown
				})
			r.Enqueue(keyOf(1))
			time.Sleep(time.Minute)
		},
		"unknown, next lookup in an hour": func(t *testing.T, client *dedupe.Client, _ *testReconciler) {
			t.Helper()
			runAndCrash(t, client, 1, startStep(t, newBank(), false))
			time.Sleep(6 * time.Hour)
			rec, err := engine.FromClient(client).Load(t.Context(), keyOf(1))
			if err == nil {
				_, err = dedupetest.Resolve(t.Context(), client, rec, "ann", "the bank says no",
					store.StateRetryable, nil)
			}
			if err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				client, b := newClient(t, memstore.New(), withoutLookups), newBank()
				var known atomic.Bool // read concurrently by the reconciler
				r := newTestReconciler(t, client,
					lookupRecovery(func(ctx context.Context, q reconcile.Query) (string, bool, error) {
						if !known.Load() {
							return "", false, errBankDown
						}
						return b.lookup(ctx, q)
					}), settings)
				defer startReconciler(t, r)()
				earlier(t, client, r)
				known.Store(true)
				runAndCrash(t, client, 1, startStep(t, b, true))
				time.Sleep(66 * time.Second)
				claim(t, client, 1) // The message is redelivered.
				r.Enqueue(keyOf(1))
				time.Sleep(3 * time.Minute)
				if got := stateOf(t, client, 1); got != store.StateCompleted {
					t.Errorf("state is %v four minutes after the worker crashed, want completed", got)
				}
			})
		})
	}
}

// Clock skew between the process and the store extends both the maximum latency and the backoff by the size of the
// skew.
func TestClockSkewExtendsMaxLatencyAndBackoff(t *testing.T) {
	t.Parallel()
	for name, ahead := range map[string]time.Duration{"ahead": 10 * time.Minute, "behind": -10 * time.Minute} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				client, start := newClient(t, skewedStore{memstore.New(), ahead}, withoutLookups), time.Now()
				var lookedUp []time.Duration
				by := lookupRecovery(func(context.Context, reconcile.Query) (string, bool, error) {
					lookedUp = append(lookedUp, time.Since(start))
					return "", false, errBankDown
				})
				makeUnknown(t, client, 1)
				stop := startReconciler(t, newTestReconciler(t, client, by, with(func(c *config) {
					c.AttentionPollInterval = time.Second
				})))
				gap := ahead.Abs()
				time.Sleep(3*time.Minute + 2*gap)
				stop()
				if len(lookedUp) != 2 || lookedUp[0] < gap+2*time.Minute ||
					lookedUp[0] > gap+122*time.Second || lookedUp[1]-lookedUp[0] > gap+57*time.Second {
					t.Errorf("lookups ran after %v, want one after 12m and another 10m55s later", lookedUp)
				}
			})
		})
	}
}

// When the clocks differ, the scan uses the engine's clock to decide which records are overdue.
func TestScanRespectsAttentionAfterDespiteClockSkew(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := skewedStore{memstore.New(), 30 * time.Hour}
		client, w := newClient(t, store, dedupe.AtLeastOnce()), &eventLog{}
		dedupetest.RunHandler(t.Context(), claim(t, client, 1).Operation,
			func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
				return dedupe.Result{}, context.DeadlineExceeded
			})
		stop := startReconciler(t, newTestReconciler(t, client, lookupRecovery(newBank().lookup),
			with(func(c *config) { c.Observe = w.observe })))
		time.Sleep(20 * time.Hour)
		early := w.countOf(reconcile.KindNeedsAttention)
		time.Sleep(10 * time.Hour)
		stop()
		if early != 0 || w.countOf(reconcile.KindNeedsAttention) != 1 || w.countOf(reconcile.KindError) != 0 {
			t.Errorf("record listed %d times before AttentionAfter, events: %+v; want it listed once, afterward",
				early, w.events)
		}
	})
}

// A hung lookup ties up only its own goroutine. Other records are still resolved, and the affected record is looked up
// again only after the hung call returns.
func TestHungLookupIsNotRepeatedUntilItReturns(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client := newClient(t, memstore.New(), withoutLookups)
		hang := make(chan struct{})
		var lookedUp atomic.Int64
		by := lookupRecovery(func(_ context.Context, q reconcile.Query) (string, bool, error) {
			if q.OperationKey == keyOf("hangs") {
				lookedUp.Add(1)
				<-hang
			}
			return "", false, nil
		})
		r := newTestReconciler(t, client, by, with(func(c *config) {
			c.LookupWorkers = 1
			c.ScanInterval = reconcile.NeverScan // Days of scans would cost seconds of CPU.
		}))
		defer startReconciler(t, r)()
		makeUnknown(t, client, "hangs")
		for i := range 48 {
			time.Sleep(time.Hour)
			makeUnknown(t, client, i)
			time.Sleep(10 * time.Minute)
			if got := stateOf(t, client, i); got != store.StateRetryable {
				t.Fatalf("state is %v after %d hours, want retryable: %+v", got, i, r.Counts())
			}
		}
		if n := r.Counts().HungNow; n != 1 || lookedUp.Load() != 1 {
			t.Errorf("%d of %d lookups are hung, want 1 of 1", n, lookedUp.Load())
		}
		close(hang)
		time.Sleep(2 * time.Hour)
		if got := stateOf(t, client, "hangs"); got != store.StateRetryable || lookedUp.Load() != 2 {
			t.Errorf("state is %v after %d lookups, want retryable after 2", got, lookedUp.Load())
		}
	})
}

// The two states cover both ways of finding a record: the scan (in progress) and the attention list (unknown).
func TestCorruptRecordIsReportedOnceAndResolvedAfterItsRepair(t *testing.T) {
	t.Parallel()
	for _, state := range []store.State{store.StateInProgress, store.StateUnknown} {
		synctest.Test(t, func(t *testing.T) {
			var log strings.Builder
			records := memstore.New()
			client := newClient(t, records, withoutLookups)
			if state == store.StateUnknown {
				makeUnknown(t, client, 1)
			} else {
				runAndCrash(t, client, 1, startStep(t, newBank(), false))
			}
			setOwner(t, records, "")
			stop := startReconciler(t, newTestReconciler(t, client, lookupRecovery(newBank().lookup),
				with(func(c *config) {
					c.ScanInterval = time.Hour
					c.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
				})))
			time.Sleep(6 * time.Hour)
			synctest.Wait()
			n := strings.Count(log.String(), "\n") // Count now, because the client logs more after the repair.
			setOwner(t, records, "restored")
			time.Sleep(2 * time.Hour)
			stop()
			if n != 1 || strings.Count(log.String(), "must repair") != 1 {
				t.Errorf("%v: got %d warnings, want one that asks for a repair:\n%.300s", state, n, log.String())
			}
			if got := stateOf(t, client, 1); got != store.StateRetryable {
				t.Errorf("%v: got %v after the repair, want retryable", state, got)
			}
		})
	}
}

// setOwner overwrites the record's lease owner directly in the store, as an external program might.
func setOwner(t *testing.T, records *memstore.Store, owner string) {
	t.Helper()
	rec, err := records.Load(t.Context(), keyOf(1))
	if err != nil {
		t.Fatal(err)
	}
	rec.Lease.Owner = owner
	if _, err := records.CompareAndSwap(t.Context(), rec.Key, store.AtRevision(rec.Revision), rec); err != nil {
		t.Fatal(err)
	}
}

// Failed sends are retried with backoff. Messages that can never be sent are reported once and left to an operator.
func TestFailedSendsBackOffAndLostMessagesAreReportedOnce(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for name, c := range map[string]struct {
		err         error
		lost        bool // whether the outbox messages are missing from the store
		least, most int
	}{
		"transient error":  {errors.New("no route"), false, 12, 20},
		"lost messages":    {nil, true, 1, 1},
		"misconfiguration": {fmt.Errorf("%w: no such queue", dedupe.ErrMisconfigured), false, 12, 20},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w, records := &eventLog{}, memstore.New()
				client := newClientWith(t, records, dedupe.AtLeastOnce(), dedupe.Config{
					Sender: outbox.SendFunc(func(context.Context, store.OutboxBatch) error {
						return c.err
					}),
				})
				dedupetest.RunHandler(t.Context(), claim(t, client, 1).Operation,
					func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
						return dedupe.Result{}, outbox.Send(ctx, op, dedupe.OutboxMessage{To: "q", Body: []byte("one")})
					})
				if c.lost {
					loseOutbox(t, records, keyOf(1))
				}
				time.Sleep(5 * time.Minute)
				r := newTestReconciler(t, client, lookupRecovery(newBank().lookup),
					with(func(c *config) { c.ScanInterval, c.Observe = 10*time.Minute, w.observe }))
				stop := startReconciler(t, r)
				time.Sleep(10 * time.Hour)
				r.Enqueue(keyOf(1))
				time.Sleep(time.Second)
				stop()
				if n := w.countOf(reconcile.KindNotSent); n < c.least || n > c.most {
					t.Errorf("tried %d times in ten hours, want %d to %d", n, c.least, c.most)
				}
				for i := 2; i < len(w.at); i++ {
					if gap, before := w.at[i].Sub(w.at[i-1]), w.at[i-1].Sub(w.at[i-2]); gap < before {
						t.Errorf("retry delay %d is %v, want at least the previous delay of %v", i, gap, before)
					}
				}
			})
		})
	}
}

func loseOutbox(t *testing.T, records store.Store, key dedupe.Key) {
	t.Helper()
	rec, err := records.Load(t.Context(), key)
	if err != nil {
		t.Fatal(err)
	}
	was := rec.Revision
	rec.Revision, rec.Result.OutboxMessages = "lost", nil
	if _, err := records.CompareAndSwap(t.Context(), key, store.AtRevision(was), rec); err != nil {
		t.Fatal(err)
	}
}
