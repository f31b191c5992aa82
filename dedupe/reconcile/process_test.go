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
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// The lookup waits for the maximum latency from the end of the lease, or from the owner's last write if that came
// later.
func TestTheLookupWaitsForTheMaxLatency(t *testing.T) {
	t.Parallel()
	for name, late := range map[string]time.Duration{"crash": 0, "its owner wrote after its lease": 61 * time.Second} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				client, start := newClient(t, memstore.New(), withoutLookups), time.Now()
				var lookedUp time.Duration // read when the reconciler has stopped
				by := lookupRecovery(func(context.Context, reconcile.Query) (string, bool, error) {
					lookedUp = time.Since(start)
					return "", false, nil
				})
				r := newTestReconciler(t, client, by, settings)
				stop := startReconciler(t, r)
				want := 120 * time.Second
				if late == 0 {
					dies(t, client, 1, begins(t, newBank(), false))
				} else {
					dedupetest.RunHandler(t.Context(), claim(t, client, 1).Operation,
						inStep(func(context.Context, string) (string, error) {
							time.Sleep(late)
							return "", errClosed
						}))
					// The lease was renewed last at 60 s, so that it ends at 120 s, later than the owner's word.
					want = 180 * time.Second
				}
				for range 400 {
					r.Enqueue(keyOf(1))
					time.Sleep(time.Second)
				}
				stop()
				if lookedUp < want || lookedUp > want+2*time.Second {
					t.Errorf("asked after %v, want %v", lookedUp, want)
				}
			})
		})
	}
}

// A hint is acted on when it is due, long before the list is read, and costs one read however often it comes.
func TestHint(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		records := &counted{Store: memstore.New()}
		client, b := newClient(t, records, withoutLookups), newBank()
		dies(t, client, 1, begins(t, b, true))
		time.Sleep(70 * time.Second)
		claim(t, client, 1) // found abandoned
		r := newTestReconciler(t, client, lookupRecovery(b.lookup),
			with(func(c *config) { c.AttentionPollInterval, c.ScanInterval = 24*time.Hour, reconcile.NeverScan }))
		defer startReconciler(t, r)()
		synctest.Wait() // the first reading of the list is over
		records.loads.Store(0)
		for range 45 {
			r.Enqueue(keyOf(1))
			r.Enqueue(dedupe.Key{Operation: "another", ID: "k-1"})
			time.Sleep(time.Second)
		}
		if got := stateOf(t, client, 1); got != store.StateUnknown {
			t.Fatalf("%v before the maximum latency is over", got)
		}
		if n := records.loads.Load(); n > 2 { // this test's own, and at most one
			t.Errorf("%d reads for 90 hints", n)
		}
		time.Sleep(10 * time.Second)
		if got := stateOf(t, client, 1); got != store.StateCompleted {
			t.Errorf("%v, want completed", got)
		}
	})
}

// Ended in a lookup whose result is there: the result is written. One that is canceled resolves nothing.
func TestEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, b := newClient(t, memstore.New(), withoutLookups), newBank()
		dies(t, client, "resolved", begins(t, b, true))
		dies(t, client, "cancelled", begins(t, b, true))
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
			t.Errorf("%v and %v, want completed and unknown", a, c)
		}
	})
}

// Lookups that hang are left behind, up to a bound that stops the lookups and not the process.
func TestHungLookupsAreBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, w := newClient(t, memstore.New(), withoutLookups), &watch{}
		for i := range 20 {
			dies(t, client, i, begins(t, newBank(), false))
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
			t.Errorf("%+v, want 10 that hang and 20 still unknown", c)
		}
		close(hang)
		synctest.Wait()
		if c := r.Counts(); c.HungNow != 0 || c.Retryable != 0 {
			t.Errorf("%+v, want none that hangs, and no late result taken", c)
		}
	})
}

// What a reconciler planned for a record says nothing of what became of it since:
// an outcome that is unknown anew is looked up when it is due,
// not when the reconciler would have looked at the attempt before.
func TestAnEarlierPlanDelaysNoLookup(t *testing.T) {
	t.Parallel()
	for name, earlier := range map[string]func(*testing.T, *dedupe.Client, *testReconciler){
		// As when the scan finds a worker that stalls, which then gives its operation back.
		"retryable, to be looked at in a day": func(t *testing.T, client *dedupe.Client, r *testReconciler) {
			t.Helper()
			dedupetest.RunHandler(t.Context(), claim(t, client, 1).Operation,
				func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
					return dedupe.Result{}, errDown
				})
			r.Enqueue(keyOf(1))
			time.Sleep(time.Minute)
		},
		"unknown, to be looked up in an hour": func(t *testing.T, client *dedupe.Client, _ *testReconciler) {
			t.Helper()
			dies(t, client, 1, begins(t, newBank(), false))
			time.Sleep(6 * time.Hour)
			rec, err := engine.FromClient(client).Load(t.Context(), keyOf(1))
			if err == nil {
				_, err = triage.ResolveOutcome(t.Context(), client, rec, "ann", "the bank says no",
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
				var known atomic.Bool // read by the reconciler while this test goes on
				r := newTestReconciler(t, client,
					lookupRecovery(func(ctx context.Context, q reconcile.Query) (string, bool, error) {
						if !known.Load() {
							return "", false, errClosed
						}
						return b.lookup(ctx, q)
					}), settings)
				defer startReconciler(t, r)()
				earlier(t, client, r)
				known.Store(true)
				dies(t, client, 1, begins(t, b, true))
				time.Sleep(66 * time.Second)
				claim(t, client, 1) // its message comes back
				r.Enqueue(keyOf(1))
				time.Sleep(3 * time.Minute)
				if got := stateOf(t, client, 1); got != store.StateCompleted {
					t.Errorf("four minutes after its worker died it is %v, want completed", got)
				}
			})
		})
	}
}

// If the clocks of this machine and the store differ, the maximum latency and the back-off are longer by as much.
func TestTheMaxLatencyOnAClockThatIsWrong(t *testing.T) {
	t.Parallel()
	for name, ahead := range map[string]time.Duration{"ahead": 10 * time.Minute, "behind": -10 * time.Minute} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				client, start := newClient(t, skewed{memstore.New(), ahead}, withoutLookups), time.Now()
				var lookedUp []time.Duration
				by := lookupRecovery(func(context.Context, reconcile.Query) (string, bool, error) {
					lookedUp = append(lookedUp, time.Since(start))
					return "", false, errClosed
				})
				suspects(t, client, 1)
				stop := startReconciler(t, newTestReconciler(t, client, by, with(func(c *config) {
					c.AttentionPollInterval = time.Second
				})))
				gap := ahead.Abs()
				time.Sleep(3*time.Minute + 2*gap)
				stop()
				if len(lookedUp) != 2 || lookedUp[0] < gap+2*time.Minute ||
					lookedUp[0] > gap+122*time.Second || lookedUp[1]-lookedUp[0] > gap+57*time.Second {
					t.Errorf("asked after %v, want it after 12 min, and 10 min 55 s later", lookedUp)
				}
			})
		})
	}
}

// The scan finds what the engine's clock says is over, and nothing else.
func TestTheScanOnAClockThatIsWrong(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := skewed{memstore.New(), 30 * time.Hour}
		client, w := newClient(t, store, dedupe.AtLeastOnce()), &watch{}
		dedupetest.RunHandler(t.Context(), claim(t, client, 1).Operation,
			func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
				return dedupe.Result{}, context.DeadlineExceeded
			})
		stop := startReconciler(t, newTestReconciler(t, client, lookupRecovery(newBank().lookup),
			with(func(c *config) { c.Observe = w.observe })))
		time.Sleep(20 * time.Hour)
		early := w.of(reconcile.KindNeedsAttention)
		time.Sleep(10 * time.Hour)
		stop()
		if early != 0 || w.of(reconcile.KindNeedsAttention) != 1 || w.of(reconcile.KindError) != 0 {
			t.Errorf("listed %d times before AttentionAfter, and told %+v; want it listed once after it",
				early, w.events)
		}
	})
}

// One lookup that hangs keeps one goroutine for itself and nothing else: others go on being resolved, and its
// record is looked up again when it has returned.
func TestALookupThatHangsIsNotRepeated(t *testing.T) {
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
		suspects(t, client, "hangs")
		for i := range 48 {
			time.Sleep(time.Hour)
			suspects(t, client, i)
			time.Sleep(10 * time.Minute)
			if got := stateOf(t, client, i); got != store.StateRetryable {
				t.Fatalf("%v after %d h, want retryable: %+v", got, i, r.Counts())
			}
		}
		if n := r.Counts().HungNow; n != 1 || lookedUp.Load() != 1 {
			t.Errorf("%d lookups hang of %d that were started, want one", n, lookedUp.Load())
		}
		close(hang)
		time.Sleep(2 * time.Hour)
		if got := stateOf(t, client, "hangs"); got != store.StateRetryable || lookedUp.Load() != 2 {
			t.Errorf("%v after %d lookups, want retryable by a second one", got, lookedUp.Load())
		}
	})
}

// The scan finds an abandoned record, and the attention list finds an unknown one.
func TestCorruptRecordIsReportedOnceAndResolvedAfterItsRepair(t *testing.T) {
	t.Parallel()
	for _, state := range []store.State{store.StateInProgress, store.StateUnknown} {
		synctest.Test(t, func(t *testing.T) {
			var log strings.Builder
			records := memstore.New()
			client := newClient(t, records, withoutLookups)
			if state == store.StateUnknown {
				suspects(t, client, 1)
			} else {
				dies(t, client, 1, begins(t, newBank(), false))
			}
			setOwner(t, records, "")
			stop := startReconciler(t, newTestReconciler(t, client, lookupRecovery(newBank().lookup),
				with(func(c *config) {
					c.ScanInterval = time.Hour
					c.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
				})))
			time.Sleep(6 * time.Hour)
			synctest.Wait()
			n := strings.Count(log.String(), "\n") // After the repair, the client logs what it finds.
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

// setOwner changes the record as another program would.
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

// What cannot be sent is tried less and less often, and what never can be is left to operators, who are told once.
func TestWhatCannotBeSent(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for name, c := range map[string]struct {
		err         error
		lost        bool // what is to be sent is no longer in the store
		least, most int
	}{
		"for now":          {errors.New("no route"), false, 12, 20},
		"since it is lost": {nil, true, 1, 1},
		"as it is set up":  {fmt.Errorf("%w: no such queue", dedupe.ErrMisconfigured), false, 12, 20},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w, records := &watch{}, memstore.New()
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
				if n := w.of(reconcile.KindNotSent); n < c.least || n > c.most {
					t.Errorf("tried %d times in ten hours, want %d to %d", n, c.least, c.most)
				}
				for i := 2; i < len(w.at); i++ {
					if gap, before := w.at[i].Sub(w.at[i-1]), w.at[i-1].Sub(w.at[i-2]); gap < before {
						t.Errorf("pause %d is %v after %v, want none that is shorter", i, gap, before)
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
