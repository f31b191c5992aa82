package consumer

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/claimonce/claimonce/internal/engine"
)

// A misconfigWatcher stops the worker if running a handler reveals a misconfiguration.
type misconfigWatcher struct {
	stop  atomic.Pointer[context.CancelFunc] // nil outside Run
	cause atomic.Pointer[error]
}

// run calls the given function with a context that is canceled if a misconfiguration is detected. It returns the
// function's error, joined with the misconfiguration if there was one.
func (w *misconfigWatcher) run(ctx context.Context, run func(context.Context) error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	w.stop.CompareAndSwap(nil, &stop) // A second call to Run is rejected, so keep the first one's cancel function.
	err := run(ctx)
	if cause := w.cause.Load(); cause != nil {
		return errors.Join(*cause, err)
	}
	return err
}

// stopIfMisconfigured stops the worker if the run failed because of a configuration error that does not depend on the
// message, such as a missing outbox Sender.
func (t *deliveryTask) stopIfMisconfigured(r *engine.RunResult) {
	if r.Misconfig == nil {
		return
	}
	w := &t.c.misconfig
	cause := fmt.Errorf("the worker stopped because it is misconfigured: %w", r.Misconfig)
	if stop := w.stop.Load(); stop != nil && w.cause.CompareAndSwap(nil, &cause) {
		t.route.log.ErrorContext(t.Context(), "stopping the worker because it is misconfigured", t.KeyAttr())
		(*stop)()
	}
}
