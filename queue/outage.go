package queue

import (
	"context"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/retry"
)

// storeFailures tell an outage of the store from a problem with one message.
type storeFailures struct {
	all     int
	own     int // failures while the calls of other jobs succeeded
	answers int // circuitState.answers at the last failure
}

// maxOwnFailures keeps messages that always fail from filling the worker.
const maxOwnFailures = 10

// StoreAnswered tells the circuit breaker that a write to the store was answered.
func (d *Delivery) StoreAnswered() {
	if d.w.circuit.callWorked() {
		d.w.log.Info("the store answers again")
	}
}

// StoreFailed tells the circuit breaker that a call to the store failed. The job should return how.
// ownFault reports that this message keeps failing while others succeed. Then the job should give it up instead.
func (d *Delivery) StoreFailed(err error) (how Disposal, ownFault bool) {
	f, answers := &d.failures, d.w.circuit.state().answers
	switch {
	case d.w.work.Err() != nil: // The stop ended the call.
	case d.w.finite:
		return d.Retry(), false
	case f.all > 0 && answers > f.answers:
		f.own++
	case d.w.circuit.trip(err):
		if !d.w.circuit.state().readOnly {
			d.w.log.Error("the store cannot be reached: nothing is run or received until it answers", "err", err)
		}
		d.w.Go(d.w.pingUntilUp)
	}
	delay := retry.Jitter(retry.Doubled(100*time.Millisecond, 30*time.Second, f.all))
	f.all, f.answers = f.all+1, answers
	return Postpone(delay), f.own >= maxOwnFailures
}

func (w *Worker) pingUntilUp(stop context.Context) {
	for retry.Sleep(stop, w.circuit.nextPing()) {
		if err := w.ping(stop); err != nil {
			w.circuit.trip(err)
			continue
		}
		if w.circuit.pingWorked() {
			w.log.Info("the store answers again")
		}
		return
	}
}

func (w *Worker) ping(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if fault := guard.Call(func() { err = w.processor.Ping(ctx) }); fault != nil {
		return fmt.Errorf("the store %w", fault)
	}
	return err
}
