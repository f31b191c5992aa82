package worker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// An extension is a call of Extend that is under way.
type extension struct {
	cancel context.CancelFunc
	done   chan struct{}
}

// extendEvery is a third of the visibility timeout, so that two extensions may fail.
func (w *Worker) extendEvery() time.Duration { return w.visibility / 3 }

func (d *Delivery) startExtensionLocked() {
	w, asked := d.w, time.Now()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(w.stop), w.extendEvery())
	e := &extension{cancel: cancel, done: make(chan struct{})}
	d.extension = e
	w.background.Go(func() {
		defer close(e.done)
		defer cancel()
		err := w.source.extend(ctx, d.Message)
		w.locked(func() {
			if d.extension = nil; !d.extendAt.IsZero() {
				d.extendedLocked(asked, err)
				w.checkAtLocked(d.extendAt) // If the delivery is lost, that means at once.
			}
		})
	})
}

// extendedLocked plans the next extension, or loses the delivery.
// A failed call does not prove that the message is visible, so only a clear answer interrupts a running handler.
func (d *Delivery) extendedLocked(asked time.Time, err error) {
	every := d.w.extendEvery()
	d.extendAt = time.Now().Add(every)
	if d.entry.InWaitingRoom() {
		// There may be many for a long time, so let them share batches. Truncate alone would drop the monotonic clock.
		d.extendAt = d.extendAt.Add(d.extendAt.Truncate(every).Sub(d.extendAt))
	}
	switch {
	case errors.Is(err, queue.ErrHandedOver) && d.Started():
	case errors.Is(err, queue.ErrHandedOver):
		d.loseLocked(fmt.Errorf("%w: %w", queue.ErrNotHeld, err))
	case errors.Is(err, queue.ErrNotHeld):
		d.loseLocked(err)
	case err != nil:
		d.w.troublesOfLocked(d).extendFailures++
		d.extendAt = time.Now().Add(every / 4)
	}
	if d.overdue() { // Even a successful extension comes too late now.
		d.loseLocked(errVisibilityEnded)
	} else if err == nil && !d.lapsed() { // After a gap the running handler goes on, but it must not start again.
		d.hiddenAt(asked)
	}
}

// stopExtendingLocked returns a channel that is closed when the last extension has returned, or nil if none runs.
func (d *Delivery) stopExtendingLocked() <-chan struct{} {
	if d.extendAt = (time.Time{}); d.extension == nil {
		return nil
	}
	d.extension.cancel()
	return d.extension.done
}

// hiddenAt notes when the broker hid the message.
// The last tenth of the visibility timeout is not trusted, because the broker's answer took time to arrive.
func (d *Delivery) hiddenAt(t time.Time) {
	d.startWithin.Store(int64(t.Sub(d.Received) + d.w.visibility/10*9))
}

// overdue reports whether it is too late to start the handler.
// Once the message is visible, another worker may finish it and the later messages of its group.
func (d *Delivery) overdue() bool { return !d.Started() && d.lapsed() }

// lapsed reports whether the message may have been visible since it was received.
func (d *Delivery) lapsed() bool {
	within := time.Duration(d.startWithin.Load())
	return within > 0 && time.Since(d.Received) >= within
}
