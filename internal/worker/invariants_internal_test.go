package worker

import "time"

// Every test of this package checks the scheduler's invariants after each event, while that is cheap.
func init() { //nolint:gochecknoinits // The external tests have their own TestMain.
	const mostChecked = 64
	afterEvent = func(w *Worker) {
		if len(w.held) > mostChecked {
			return
		}
		if err := w.flow.Check(time.Now()); err != nil {
			go panic(err) // The worker recovers from a panic in its own goroutines.
		}
	}
}
