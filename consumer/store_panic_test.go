package consumer_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// panics makes the store panic in what on says, and otherwise fail with an error, nil for none.
func (r *rig) panics(on func(call string) bool, otherwise error) {
	r.store.script(func(call, _ string, _ store.Record) error {
		if on(call) {
			r.store.asking.Unlock() // the script is asked under it
			panic("a nil map")
		}
		return otherwise
	}, nil)
}

// The message is left alone, as after any outcome that could not be written. Its event says that it ran.
func TestPanicOfTheStoreAtTheCompletion(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.panics(func(call string) bool { return call == "swap completed" }, nil)
		r.queue.send(message("k", `{"amount":1}`))
		w := r.start()
		elapse(time.Second)
		if e := r.first("m-k"); e.Disposition != queue.Abandoned || !e.Ran || e.Panicked || e.Err == nil {
			t.Errorf("told %+v, want it run and left", e)
		}
		if h := w.Health(); h.Running != 0 {
			t.Errorf("%d handlers count as running", h.Running)
		}
		w.stop()
	})
}

// A probe that panics is a probe that failed.
func TestPanicOfTheStoreAtTheProbe(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.panics(func(call string) bool { return call == "load" }, errBroken)
		r.queue.send(message("k", `{"amount":1}`))
		w := r.start()
		elapse(time.Minute)
		r.wantNoHandler()
		r.store.script(nil, nil)
		elapse(time.Minute)
		w.stop()
		r.wantRuns("k", 1)
		r.wantEmpty()
	})
}
