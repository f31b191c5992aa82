package worker_test

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store"
)

// A store that accepts reads but refuses writes counts as one outage, although every ping succeeds. The outage is
// reported once, and the worker is not ready until it ends.
func TestWritesAloneFailingIsOneFault(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var log workertest.Page
		r.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		for i := range 20 {
			r.Queue.Send(message(fmt.Sprint("k", i), `{"amount":1}`))
		}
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
