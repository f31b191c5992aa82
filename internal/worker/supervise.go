package worker

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/queue"
)

// Signals tell a job when to give up its handler.
//
//nolint:containedctx // They serve one run.
type Signals struct {
	// Context is [Delivery.Context]. It has ended already if the handler must no longer start.
	Context context.Context
	// Grace is for recording the outcome. It ends [Config].Grace after Context.
	Grace context.Context
	// Abandon is closed when a stopping worker no longer waits for handlers.
	Abandon <-chan struct{}
}

// detached is the value of Delivery.supervision after the drain has given up on the handler.
// Otherwise the value is 0, or during a run one more than the nanoseconds from Received to its start.
const detached = -1

// StartRun announces that the job runs a handler and records its outcome. Until EndRun, [Health] counts it as running.
//
// If the run outlasts the drain, the worker abandons the delivery and calls [Job.Settled] meanwhile.
// So the run must not touch what Settled uses.
func (d *Delivery) StartRun() Signals {
	s := Signals{Context: d.Context(), Grace: d.withValues(d.w.grace), Abandon: d.w.abandon}
	if d.stopping() {
		s.Context = ended(s.Context, sentinel.ErrDraining)
	} else if err := d.Lost(); err != nil {
		s.Context = ended(s.Context, err)
	}
	d.supervision.Store(int64(time.Since(d.Received)) + 1)
	return s
}

// EndRun must be deferred after StartRun. If the worker has abandoned the delivery, it ends the goroutine.
func (d *Delivery) EndRun() {
	if since := d.supervision.Load(); since == detached || !d.supervision.CompareAndSwap(since, 0) {
		runtime.Goexit()
	}
}

// detachLocked abandons the deliveries that are still running. It returns what the log may say about each.
func (w *Worker) detachLocked() (left [][]any) {
	for _, d := range w.held {
		if since := d.supervision.Load(); since > 0 && d.supervision.CompareAndSwap(since, detached) {
			left = append(left, append(w.routeOf(d.Class), "key_hash", d.job.KeyHash()))
			w.pool.alive.Done()
			err := errors.New("handler did not return in time")
			w.endLocked(d, settlement{Disposal: queue.Disposal{Disposition: queue.Abandoned}, err: err})
		}
	}
	return left
}

type runningHandler struct {
	mu     sync.Mutex
	cancel context.CancelCauseFunc
	ctx    context.Context //nolint:containedctx // It is nil unless the handler or a later call runs.
}

// StartHandler announces that the application's handler is called with ctx. The delivery counts as started.
//
// If the delivery is lost, the worker calls cancel. No other context ends then, because an effect that has happened
// must still be recorded.
func (d *Delivery) StartHandler(ctx context.Context, cancel context.CancelCauseFunc) {
	d.started.Store(true)
	d.w.pool.inHandlers.Add(1)
	h := &d.handler
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ctx, h.cancel = ctx, cancel
	if cause := d.lost.Load(); cause != nil {
		cancel(*cause)
	}
}

// EndHandler must be deferred after StartHandler.
func (d *Delivery) EndHandler() {
	d.w.pool.inHandlers.Add(-1)
	d.EndCall()
}

// StartCall announces a call of the application that follows its handler, such as a notice or a sender's.
// If the call goes on after ctx has ended, it counts as a hung handler. EndCall must be deferred.
func (d *Delivery) StartCall(ctx context.Context) {
	d.handler.mu.Lock()
	defer d.handler.mu.Unlock()
	d.handler.ctx = ctx //nolint:fatcontext // It is only watched, and nothing is derived from it.
}

// EndCall ends what StartCall began.
func (d *Delivery) EndCall() {
	d.handler.mu.Lock()
	defer d.handler.mu.Unlock()
	d.handler.ctx = nil //nolint:fatcontext // as in StartCall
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
