package worker_test

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// panics makes the store panic in what on says, and otherwise fail with an error, nil for none.
func (r *rig) panics(on func(call string) bool, otherwise error) {
	r.Store.Script(func(call, _ string, _ store.Record) error {
		if on(call) {
			r.Store.Asking.Unlock() // the script is asked under it
			panic("a nil map")
		}
		return otherwise
	}, nil)
}

// The message is left alone, as after any outcome that could not be written. Its event says that it ran.
func TestPanicOfTheStoreAtTheCompletion(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.panics(func(call string) bool { return call == "swap completed" }, nil)
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.Start()
		elapse(time.Second)
		if e := r.First("m-k"); e.Disposition != queue.Abandoned || !e.Ran || e.Panicked || e.Err == nil {
			t.Errorf("told %+v, want it run and left", e)
		}
		if h := w.Health(); h.Running != 0 {
			t.Errorf("%d handlers count as running", h.Running)
		}
		w.Stop()
	})
}

// A probe that panics is a probe that failed.
func TestPanicOfTheStoreAtTheProbe(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.panics(func(call string) bool { return call == "load" }, errBroken)
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.Start()
		elapse(time.Minute)
		r.WantNoHandler()
		r.Store.Script(nil, nil)
		elapse(time.Minute)
		w.Stop()
		r.WantRuns("k", 1)
		r.WantEmpty()
	})
}

// A store that accepts reads but refuses writes counts as one outage, although every ping succeeds. The outage is
// reported once, and the worker is not ready until it ends.
func TestWritesAloneFailingIsOneFault(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var log basetest.Page
		r.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		r.SendMany("k", 20)
		r.Store.Script(func(call, _ string, _ store.Record) error {
			if call != "load" {
				return errBroken
			}
			return nil
		}, nil)
		w := r.Start()
		elapse(time.Minute)
		for range 318 { // until ten minutes have passed
			elapse(1700 * time.Millisecond)
			if h := w.Health(); h.Ready() || h.StoreErr == nil {
				t.Fatalf("ready %v, store error %v, while nothing can be written", h.Ready(), h.StoreErr)
			}
		}
		if nacks, calls := r.Queue.Count("nack"), r.Store.Asked(); nacks != 0 || calls > 8000 {
			t.Errorf("got %d nacks and %d calls to the store, want no nack, and a back-off", nacks, calls)
		}
		r.Store.Fail(nil)
		elapse(2 * time.Minute)
		if h := w.Health(); !h.Ready() {
			t.Errorf("not ready after the fault: %+v", h)
		}
		w.Stop()
		r.WantEmpty()
		for _, text := range []string{"the store cannot be reached", "the store answers again"} {
			// Once for the outage as it is met first, before it is known that the probe proves nothing, and once for
			// the rest.
			if n := strings.Count(log.String(), text); n < 1 || n > 2 {
				t.Errorf("%q is said %d times, want once or twice", text, n)
			}
		}
	})
}
