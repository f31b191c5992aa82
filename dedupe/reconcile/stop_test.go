package reconcile_test

import (
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// A stop gives questions under way their time, and takes nothing new.
func TestQuestionsAreDrained(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		needs, want time.Duration
		state       store.State
	}{
		"in time": {4 * time.Second, 4 * time.Second, store.StateCompleted},
		"cut off": {time.Hour, 15 * time.Second, store.StateUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l, b := newLedger(t, memory.New(), marked), newBank()
				for _, id := range []int{1, 2, 3} {
					dies(t, l, id, begins(t, b, true))
				}
				time.Sleep(5 * time.Minute)
				asked := make(chan dedupe.Key, 10)
				by := lookUp(func(ctx context.Context, q reconcile.Question) (string, bool, error) {
					asked <- q.Operation
					select {
					case <-time.After(c.needs):
						return b.lookUp(ctx, q)
					case <-ctx.Done():
						return "", false, ctx.Err()
					}
				})
				stop := running(t, newRunner(t, l, by, with(func(cfg *config) {
					cfg.AskWorkers, cfg.ScanEvery, cfg.ScanSegments, cfg.AskDrain = 1, time.Second, 1, 15*time.Second
				})))
				key, start := <-asked, time.Now()
				stop()
				if took := time.Since(start); took != c.want || len(asked) != 0 {
					t.Errorf("stopped after %v with %d more questions, want %v and none", took, len(asked), c.want)
				}
				if rec, err := l.Load(t.Context(), key); err != nil || rec.State != c.state {
					t.Errorf("%v, %v, want %v", rec.State, err, c.state)
				}
			})
		})
	}
}

// A run once that was stopped between two segments has not looked at everything, and says so.
func TestARunOnceThatIsStoppedSaysSo(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := &counted{Store: memory.New()}
		l := newLedger(t, store, marked)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		calls := 0
		store.failing(func(call string) error {
			if call == "scan" {
				if calls++; calls == 2 {
					cancel()
				}
			}
			return nil
		})
		r := newRunner(t, l, lookUp(newBank().lookUp), with(func(c *config) { c.ScanSegments = 4 }))
		if _, err := r.RunOnce(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v after %d calls, want %v", err, calls, context.Canceled)
		}
	})
}

// A callback or a store that ends its goroutine, as a test's FailNow does, strands nothing.
func TestAGoroutineThatEnds(t *testing.T) {
	t.Parallel()
	for _, where := range []string{"observe", "load", "list"} {
		t.Run(where, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				records, b := &counted{Store: memory.New()}, newBank()
				l := newLedger(t, records, marked)
				suspects(t, l, 1)
				time.Sleep(5 * time.Minute)
				var ended atomic.Bool // by whichever goroutine of the runner comes first
				silent := true
				records.failing(func(call string) error {
					if call == "load" && where == "load" && ended.CompareAndSwap(false, true) {
						runtime.Goexit()
					}
					if call == "troubled" && where == "list" && !ended.Load() {
						return errDown // told to Observe
					}
					return nil
				})
				by := lookUp(func(ctx context.Context, q reconcile.Question) (string, bool, error) {
					if silent && where == "observe" {
						silent = false
						return "", false, errClosed
					}
					return b.lookUp(ctx, q)
				})
				stop := running(t, newRunner(t, l, by, with(func(c *config) {
					c.ScanEvery = reconcile.NeverScan
					c.Observe = func(context.Context, reconcile.Event) {
						if ended.CompareAndSwap(false, true) {
							runtime.Goexit()
						}
					}
				})))
				time.Sleep(10 * time.Minute)
				stop()
				if got := stateOf(t, l, 1); got != store.StateRetryable || !ended.Load() {
					t.Errorf("%v (ended: %t), want retryable", got, ended.Load())
				}
			})
		})
	}
}
