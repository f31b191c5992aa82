package reconcile_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// The question waits for the maximum latency from the end of the lease, or from the owner's last write if that came later.
func TestTheQuestionWaitsForTheMaxLatency(t *testing.T) {
	t.Parallel()
	for name, late := range map[string]time.Duration{"crash": 0, "its owner wrote after its lease": 61 * time.Second} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l, start := newLedger(t, memory.New(), marked), time.Now()
				var asked time.Duration // read when the runner has stopped
				by := lookUp(func(context.Context, reconcile.Question) (string, bool, error) {
					asked = time.Since(start)
					return "", false, nil
				})
				r := newRunner(t, l, by, settings)
				stop := running(t, r)
				want := 120 * time.Second
				if late == 0 {
					dies(t, l, 1, begins(t, newBank(), false))
				} else {
					ledgertest.Run(t.Context(), claim(t, l, 1).Operation,
						inStep(func(context.Context, string) (string, error) {
							time.Sleep(late)
							return "", errClosed
						}))
					// The lease was renewed last at 60 s, so that it ends at 120 s, later than the owner's word.
					want = 180 * time.Second
				}
				for range 400 {
					r.Hint(keyOf(1))
					time.Sleep(time.Second)
				}
				stop()
				if asked < want || asked > want+2*time.Second {
					t.Errorf("asked after %v, want %v", asked, want)
				}
			})
		})
	}
}

// A hint is acted on when it is due, long before the list is read, and costs one read however often it comes.
func TestHint(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		records := &counted{Store: memory.New()}
		l, b := newLedger(t, records, marked), newBank()
		dies(t, l, 1, begins(t, b, true))
		time.Sleep(70 * time.Second)
		claim(t, l, 1) // found abandoned
		r := newRunner(t, l, lookUp(b.lookUp),
			with(func(c *config) { c.ListEvery, c.ScanEvery = 24*time.Hour, reconcile.NeverScan }))
		defer running(t, r)()
		synctest.Wait() // the first reading of the list is over
		records.loads.Store(0)
		for range 45 {
			r.Hint(keyOf(1))
			r.Hint(dedupe.Key{Operation: "another", ID: "k-1"})
			time.Sleep(time.Second)
		}
		if got := stateOf(t, l, 1); got != store.StateUnknown {
			t.Fatalf("%v before the maximum latency is over", got)
		}
		if n := records.loads.Load(); n > 2 { // this test's own, and at most one
			t.Errorf("%d reads for 90 hints", n)
		}
		time.Sleep(10 * time.Second)
		if got := stateOf(t, l, 1); got != store.StateCompleted {
			t.Errorf("%v, want completed", got)
		}
	})
}

// Ended in a question whose answer is there: the answer is written. One that is cancelled settles nothing.
func TestEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, b := newLedger(t, memory.New(), marked), newBank()
		dies(t, l, "answered", begins(t, b, true))
		dies(t, l, "cancelled", begins(t, b, true))
		asked := make(chan struct{}, 2)
		by := lookUp(func(ctx context.Context, q reconcile.Question) (string, bool, error) {
			asked <- struct{}{}
			<-ctx.Done()
			if q.Operation == keyOf("cancelled") {
				return "", false, ctx.Err()
			}
			return b.lookUp(ctx, q)
		})
		time.Sleep(5 * time.Minute)
		stop := running(t,
			newRunner(t, l, by, with(func(c *config) { c.ScanEvery, c.ScanSegments = 10*time.Second, 1 })))
		<-asked
		<-asked
		stop()
		a, c := stateOf(t, l, "answered"), stateOf(t, l, "cancelled")
		if a != store.StateCompleted || c != store.StateUnknown {
			t.Errorf("%v and %v, want completed and unknown", a, c)
		}
	})
}

// Questions that hang are left behind, up to a bound that stops the asking and not the process.
func TestHungQuestionsAreBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, w := newLedger(t, memory.New(), marked), &watch{}
		for i := range 20 {
			dies(t, l, i, begins(t, newBank(), false))
		}
		hang := make(chan struct{})
		by := lookUp(func(context.Context, reconcile.Question) (string, bool, error) {
			<-hang
			return "", false, nil
		})
		r := newRunner(t, l, by, with(func(c *config) { c.AskWorkers, c.Observe = 2, w.observe }))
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
			t.Errorf("%+v, want none that hangs, and no late answer taken", c)
		}
	})
}
