package worker

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/queue"
)

// store is the circuit breaker for the processor's store.
type store struct {
	answers  atomic.Int64 // successful calls of all jobs
	halfOpen atomic.Bool  // A ping has worked, but no job's call has succeeded since.
	readOnly bool         // A call failed while half open. So only a successful call ends the outage, not a ping.
	pings    int          // since the outage began
}

// storeFailures tell an outage of the store from a problem with one message.
type storeFailures struct {
	all     int
	own     int   // failures while the calls of other jobs succeeded
	answers int64 // store.answers at the last failure
}

// maxOwnFailures keeps messages that always fail from filling the worker.
const maxOwnFailures = 10

// StoreAnswered tells the circuit breaker that a write to the store was answered.
func (d *Delivery) StoreAnswered() {
	w := d.w
	w.store.answers.Add(1)
	d.failures = storeFailures{} // A parked job runs many times.
	if !w.store.halfOpen.Load() {
		return
	}
	w.locked(func() {
		if w.store.halfOpen.Swap(false) && w.store.readOnly {
			w.storeRecoveredLocked()
		}
	})
}

// StoreFailed tells the circuit breaker that a call to the store failed. The job should return the Disposal, unless
// ownFault is true. In that case this message keeps failing while others succeed, and the job should give it up.
func (d *Delivery) StoreFailed(err error) (how queue.Disposal, ownFault bool) {
	f, answers := &d.failures, d.w.store.answers.Load()
	switch {
	case d.w.finite && d.w.work.Err() != nil:
		return d.unstartedNack(), false
	case d.w.finite:
		return d.outageNack(0), false
	case d.w.work.Err() != nil: // The stop ended the call.
	case f.all > 0 && answers > f.answers:
		f.own++
	default:
		d.w.storeDown(err)
	}
	delay := retry.Jitter(retry.Doubled(100*time.Millisecond, 30*time.Second, f.all))
	f.all, f.answers = f.all+1, answers
	return Postpone(delay), f.own >= maxOwnFailures
}

// unstartedNack returns a message that a stop has kept from running. If the store has answered nothing during a batch,
// it seems to hang. The message then waits, or the outage would use up its deliveries.
func (d *Delivery) unstartedNack() queue.Disposal {
	if w := d.w; w.finite && w.store.answers.Load() == 0 && time.Since(w.startedAt) >= time.Second {
		return d.outageNack(0)
	}
	return Nack(0)
}

func (w *Worker) storeDown(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.health.StoreErr = err
	if !w.blockLocked(storeDown, true) {
		return
	}
	if w.store.readOnly = w.store.halfOpen.Swap(false); !w.store.readOnly {
		w.logLater(slog.LevelError, "the store cannot be reached: nothing is run or received until it answers",
			"err", err)
	}
	w.Go(w.pingUntilUp)
}

func (w *Worker) pingUntilUp(stop context.Context) {
	for retry.Sleep(stop, w.nextPing()) {
		if err := w.ping(stop); err != nil {
			w.storeDown(err)
			continue
		}
		w.locked(func() {
			w.blockLocked(storeDown, false)
			w.store.halfOpen.Store(true)
			if !w.store.readOnly {
				w.storeRecoveredLocked()
			}
		})
		return
	}
}

func (w *Worker) nextPing() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.store.pings++
	return retry.Jitter(retry.Doubled(100*time.Millisecond, 15*time.Second, w.store.pings-1))
}

func (w *Worker) ping(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if fault := guard.Call(func() { err = w.processor.Ping(ctx) }); fault != nil {
		return fmt.Errorf("the store %w", fault)
	}
	return err
}

func (w *Worker) storeRecoveredLocked() {
	w.health.StoreErr, w.store.readOnly, w.store.pings = nil, false, 0
	w.logLater(slog.LevelInfo, "the store answers again")
}
