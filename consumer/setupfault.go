package consumer

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/claimonce/claimonce/internal/away"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// setupWatch stops the worker if a handler's run shows a wrong set-up.
type setupWatch struct {
	stop  atomic.Pointer[context.CancelFunc] // nil outside Run
	cause atomic.Pointer[error]
}

// during calls run with a context that a wrong set-up ends too, and then returns that cause with run's error.
func (w *setupWatch) during(ctx context.Context, run func(context.Context) error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	w.stop.CompareAndSwap(nil, &stop) // The worker refuses a second Run.
	err := run(ctx)
	if cause := w.cause.Load(); cause != nil {
		return errors.Join(*cause, err)
	}
	return err
}

// watchSetup looks at the end of a run, and may lengthen the message's delay.
func (j *job) watchSetup(r *engine.Report, d *queue.Disposal) {
	w, f := &j.c.setup, r.Setup
	if r.HandlerErr == nil && !j.route.proven.Load() {
		j.route.proven.Store(true)
	}
	if f == nil {
		return
	}
	if d.Disposition == queue.Nacked && r.State == store.StateRetryable && !j.Interrupted() {
		d.Delay = away.AfterSetupFault(d.Delay, f.Age)
	}
	// A bad message may be the cause. It stops one worker at most, and never one whose handler works for others.
	if !f.Certain && (f.Age > 0 || j.route.proven.Load()) {
		return
	}
	cause := fmt.Errorf("the worker has stopped, because its set-up is wrong: %w", f.Err)
	if stop := w.stop.Load(); stop != nil && w.cause.CompareAndSwap(nil, &cause) {
		j.route.log.ErrorContext(j.Context(), "the set-up is wrong, so the worker stops", "key_hash", j.KeyHash())
		(*stop)()
	}
}
