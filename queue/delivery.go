package queue

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/internal/sentinel"
)

// A Delivery is a message that the worker holds, from its arrival until it is settled. Its methods are for its [Job].
type Delivery struct {
	Message  *Message
	Received time.Time
	// Key makes deliveries without a group wait for each other if it is equal and not empty.
	Key string

	w           *Worker
	job         Job
	values      context.Context //nolint:containedctx // See SetValues.
	backsBefore uint64          // order.backs when the receive began
	skipped     bool
	failures    storeFailures
	heartbeat   heartbeat
	started     atomic.Bool
	lost        chan struct{} // closed by lose

	mu      sync.Mutex
	cause   error // why it was lost
	cancel  context.CancelCauseFunc
	handler context.Context //nolint:containedctx // It is the running handler's, or nil.
}

var (
	errRevoked         = fmt.Errorf("%w: the source took it back", ErrNotHeld)
	errVisibilityEnded = fmt.Errorf("%w: its visibility timeout ended before its handler started", ErrNotHeld)
)

// Signals tell a job when to give up its handler.
//
//nolint:containedctx // They are the arguments of one call.
type Signals struct {
	// Context is [Delivery.Context]. It has ended already if the handler must no longer start.
	Context context.Context
	// Grace is for recording the outcome. It ends [Config].Grace after Context.
	Grace context.Context
	// Abandon is closed when the worker leaves running handlers behind.
	Abandon <-chan struct{}
	// Lost is closed when the delivery is no longer this worker's.
	Lost <-chan struct{}
}

// Supervise calls f, which runs a handler and records its outcome. Meanwhile [Health] counts the delivery as running.
func (d *Delivery) Supervise(f func(Signals)) {
	s := Signals{Context: d.Context(), Grace: d.withValues(d.w.grace), Abandon: d.w.abandon, Lost: d.lost}
	if d.Stopping() {
		s.Context = ended(s.Context, sentinel.ErrDraining)
	} else if err := d.Lost(); err != nil {
		s.Context = ended(s.Context, err)
	}
	d.w.progress.starts(d)
	defer d.w.progress.ends(d)
	f(s)
}

// CancelOnLoss registers the function that ends the handler's context when the delivery is lost.
// No other context ends then, because an effect that has happened must still be recorded.
func (d *Delivery) CancelOnLoss(cancel context.CancelCauseFunc) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cancel = cancel
	if d.cause != nil {
		cancel(d.cause)
	}
}

// CallHandler calls the application's handler, whose context is ctx. From then on the delivery counts as started.
func (d *Delivery) CallHandler(ctx context.Context, handler func()) {
	d.started.Store(true)
	d.mu.Lock()
	d.handler = ctx
	d.mu.Unlock()
	defer func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.handler = nil
	}()
	handler()
}

// Started reports whether the handler was called.
func (d *Delivery) Started() bool { return d.started.Load() }

// Skipped reports whether the worker nacks the delivery before its turn, because an earlier one failed or is slow.
func (d *Delivery) Skipped() bool { return d.skipped }

// Stopping reports whether the worker was told to stop.
func (d *Delivery) Stopping() bool { return d.w.stop.Err() != nil }

// Interrupted reports whether the worker's stop ended the handler's context, or kept the handler from starting.
func (d *Delivery) Interrupted() bool { return d.w.work.Err() != nil || d.Stopping() && !d.Started() }

// Go is [Worker.Go].
func (d *Delivery) Go(f func(stop context.Context)) { d.w.Go(f) }

// Lost returns why the delivery is no longer this worker's, or nil. The error wraps [ErrNotHeld].
func (d *Delivery) Lost() error {
	switch {
	case isClosed(d.lost):
		return d.cause
	case d.overdue():
		return errVisibilityEnded
	case isClosed(d.Message.Revoked), isClosed(d.Message.HandedOver) && !d.Started():
		return errRevoked // The heartbeat may not have noticed yet.
	}
	return nil
}

// lose is called at most once, by the heartbeat.
func (d *Delivery) lose(cause error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cause = cause
	close(d.lost)
	if d.cancel != nil {
		d.cancel(cause)
	}
}

// hung reports whether the handler goes on although its context has ended.
func (d *Delivery) hung() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.handler != nil && d.handler.Err() != nil
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
