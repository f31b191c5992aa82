package queue

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// A heartbeat keeps a delivery hidden from other workers, and notices when it is lost.
type heartbeat struct {
	first       *time.Timer  // starts the goroutine, which most messages never need
	startWithin atomic.Int64 // nanoseconds after Received; 0 if there is no visibility timeout

	mu      sync.Mutex
	stopped bool
	cancel  context.CancelFunc // nil until the goroutine runs
	done    chan struct{}
}

// extendEvery is a third of the visibility timeout, so that two extensions may fail.
func (w *Worker) extendEvery() time.Duration {
	if w.visibility == 0 {
		return Forever
	}
	return w.visibility / 3
}

func (d *Delivery) startHeartbeat() {
	every := d.w.extendEvery()
	if d.w.visibility > 0 {
		d.hiddenAt(d.Received)
	}
	switch {
	case d.Message.Revoked != nil:
		go d.beat(d.heartbeat.begin(d.w.stop), every)
	case d.w.visibility > 0:
		d.heartbeat.first = time.AfterFunc(every, func() {
			if ctx := d.heartbeat.begin(d.w.stop); ctx != nil {
				d.beat(ctx, 0)
			}
		})
	}
}

// begin returns the context of the goroutine, or nil if the heartbeat was stopped while its timer fired.
func (h *heartbeat) begin(values context.Context) context.Context {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.stopped {
		return nil
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(values))
	h.cancel, h.done = cancel, make(chan struct{})
	return ctx
}

// stop returns when no extension is under way any more. It may be called again.
func (h *heartbeat) stop() {
	if h.first != nil {
		h.first.Stop()
	}
	h.mu.Lock()
	h.stopped = true
	h.mu.Unlock()
	if h.cancel != nil {
		h.cancel()
		<-h.done
	}
}

func (d *Delivery) beat(ctx context.Context, wait time.Duration) {
	defer close(d.heartbeat.done)
	var lost error
	for lost == nil {
		select {
		case <-ctx.Done():
			return
		case <-d.Message.Revoked:
			lost = errRevoked
		case <-time.After(wait):
			wait, lost = d.extend(ctx)
		}
	}
	d.lose(lost)
}

// extend returns when to extend next, or why the delivery is lost.
// A failed call does not prove that the message is visible, so only a clear answer interrupts a running handler.
func (d *Delivery) extend(ctx context.Context) (next time.Duration, lost error) {
	asked, next := time.Now(), d.w.extendEvery()
	ctx, cancel := context.WithTimeout(ctx, next)
	defer cancel()
	err := d.w.source.extend(ctx, d.Message)
	switch {
	case errors.Is(err, ErrHandedOver) && d.Started():
		return next, nil
	case errors.Is(err, ErrHandedOver):
		return 0, fmt.Errorf("%w: %w", ErrNotHeld, err)
	case errors.Is(err, ErrNotHeld):
		return 0, err
	case err != nil:
		d.w.progress.update(func(h *Health) { h.ExtendFailures++ })
		next /= 4
	}
	if d.overdue() { // Even a successful extension comes too late now.
		return 0, errVisibilityEnded
	}
	if err == nil {
		d.hiddenAt(asked)
	}
	return next, nil
}

// hiddenAt notes when the broker hid the message.
// The last tenth of the visibility timeout is not trusted, because the broker's answer took time to arrive.
func (d *Delivery) hiddenAt(t time.Time) {
	trusted := d.w.extendEvery() / 10 * 3 * 9
	d.heartbeat.startWithin.Store(int64(t.Sub(d.Received) + trusted))
}

// overdue reports whether it is too late to start the handler.
// Once the message is visible, another worker may finish it and the later messages of its group.
func (d *Delivery) overdue() bool {
	within := time.Duration(d.heartbeat.startWithin.Load())
	return within > 0 && !d.Started() && time.Since(d.Received) >= within
}
