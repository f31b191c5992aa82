package worker_test

import (
	"testing"
	"time"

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
