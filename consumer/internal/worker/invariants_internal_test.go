package worker

import (
	"sync/atomic"
	"time"
)

// Events counts scheduler events across all workers. A test that reads it must not run in parallel.
var Events atomic.Int64

// All tests in this package check the scheduler's invariants after each event, unless the worker has so many messages
// that the check would be slow.
func init() { //nolint:gochecknoinits // The external tests have their own TestMain.
	const maxChecked = 64
	testHookAfterEvent = func(w *Worker) {
		Events.Add(1)
		if len(w.inFlight) > maxChecked {
			return
		}
		if err := w.scheduler.CheckInvariants(time.Now()); err != nil {
			go panic(err) // Panic in a new goroutine, because the worker recovers from panics in its own.
		}
	}
}
