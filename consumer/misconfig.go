package consumer

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/claimonce/claimonce/internal/engine"
)

// misconfigWatcher stops the worker if a handler's run shows a misconfiguration.
type misconfigWatcher struct {
	stop  atomic.Pointer[context.CancelFunc] // nil outside Run
	cause atomic.Pointer[error]
}

// run calls run with a context that a misconfiguration ends too, and then returns that cause with run's error.
func (w *misconfigWatcher) run(ctx context.Context, run func(context.Context) error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	w.stop.CompareAndSwap(nil, &stop) // The worker rejects a second Run.
	err := run(ctx)
	if cause := w.cause.Load(); cause != nil {
		return errors.Join(*cause, err)
	}
	return err
}

// stopIfMisconfigured stops the worker if the run has failed on a setting that no message can make wrong, such as a
// missing outbox Sender.
func (t *deliveryTask) stopIfMisconfigured(r *engine.RunResult) {
	if r.Misconfig == nil {
		return
	}
	w := &t.c.misconfig
	cause := fmt.Errorf("the worker has stopped, because its configuration is wrong: %w", r.Misconfig)
	if stop := w.stop.Load(); stop != nil && w.cause.CompareAndSwap(nil, &cause) {
		t.route.log.ErrorContext(t.Context(), "the configuration is wrong, so the worker stops", t.KeyAttr())
		(*stop)()
	}
}
