package queue

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/sentinel"
)

// Signals tell a job when to give up its handler.
//
//nolint:containedctx // They are the arguments of one call.
type Signals struct {
	// Context is [Delivery.Context]. It has ended already if the handler must no longer start.
	Context context.Context
	// Grace is for recording the outcome. It ends [Config].Grace after Context.
	Grace context.Context
	// Abandon is closed when a stopping worker no longer waits for handlers.
	Abandon <-chan struct{}
}

// detached is the value of Delivery.supervision after the drain has given up on the handler.
// Otherwise the value is 0, or during Supervise one more than the nanoseconds from Received to its start.
const detached = -1

// Supervise calls f, which runs a handler and records its outcome. Meanwhile [Health] counts the delivery as running.
//
// If f outlasts the drain, the worker abandons the delivery and calls [Job.Settled] while f still runs.
// So f must not touch what Settled uses. When f does return, Supervise ends the goroutine.
func (d *Delivery) Supervise(f func(Signals)) {
	s := Signals{Context: d.Context(), Grace: d.withValues(d.w.grace), Abandon: d.w.abandon}
	if d.stopping() {
		s.Context = ended(s.Context, sentinel.ErrDraining)
	} else if err := d.Lost(); err != nil {
		s.Context = ended(s.Context, err)
	}
	since := int64(time.Since(d.Received)) + 1
	d.supervision.Store(since)
	defer func() {
		if !d.supervision.CompareAndSwap(since, 0) {
			runtime.Goexit()
		}
	}()
	f(s)
}

// detachLocked abandons the deliveries that are still in Supervise.
func (w *Worker) detachLocked() {
	for _, d := range w.held {
		if since := d.supervision.Load(); since > 0 && d.supervision.CompareAndSwap(since, detached) {
			w.pool.alive.Done()
			err := errors.New("handler did not return in time")
			w.endLocked(d, settlement{Disposal: Disposal{Disposition: Abandoned}, err: err})
		}
	}
}

type runningHandler struct {
	mu     sync.Mutex
	cancel context.CancelCauseFunc
	ctx    context.Context //nolint:containedctx // It is nil unless the handler runs.
}

// CancelOnLoss registers the function that ends the handler's context when the delivery is lost.
// No other context ends then, because an effect that has happened must still be recorded.
func (d *Delivery) CancelOnLoss(cancel context.CancelCauseFunc) {
	d.handler.mu.Lock()
	defer d.handler.mu.Unlock()
	d.handler.cancel = cancel
	if cause := d.lost.Load(); cause != nil {
		cancel(*cause)
	}
}

// CallHandler calls the application's handler, whose context is ctx. From then on the delivery counts as started.
func (d *Delivery) CallHandler(ctx context.Context, handler func()) {
	d.started.Store(true)
	d.handler.set(ctx)
	defer d.handler.set(nil) //nolint:staticcheck // No handler runs then.
	handler()
}

func (h *runningHandler) set(ctx context.Context) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ctx = ctx
}

func (h *runningHandler) interrupt(cause error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.cancel != nil {
		h.cancel(cause)
	}
}

// hung reports whether the handler goes on although its context has ended.
func (d *Delivery) hung() bool {
	d.handler.mu.Lock()
	defer d.handler.mu.Unlock()
	return d.handler.ctx != nil && d.handler.ctx.Err() != nil
}
