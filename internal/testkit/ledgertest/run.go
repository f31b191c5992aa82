package ledgertest

import (
	"context"
	"errors"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

// Engine gives access to the calls that applications do not see.
func Engine(l *dedupe.Ledger) *engine.Ledger { return (*engine.Ledger)(l) }

// A Handler is a handler as applications write it.
type Handler func(context.Context, *dedupe.Operation) (dedupe.Result, error)

// Call is h as an [engine.Handler].
func (h Handler) Call(ctx context.Context, op *engine.Operation) (dedupe.Result, error) {
	return h(ctx, (*dedupe.Operation)(op))
}

// Run runs h and records its outcome.
func Run(ctx context.Context, op *engine.Operation, h Handler) engine.Report {
	return op.Run(ctx, h.Call)
}

// RunWith is [Run] as a worker does it: on the caller's goroutine, and with conditions.
func RunWith(ctx context.Context, op *engine.Operation, h Handler, c engine.Conditions) (r engine.Report) {
	if handlerCtx, _ := op.Start(ctx, nil); handlerCtx != nil {
		op.Call(handlerCtx, h.Call)
	}
	op.Finish(ctx, c, &r)
	return r
}

// RunUntil is [Run] in a process that dies when died is closed. Then no lease is renewed and no outcome is recorded.
func RunUntil(ctx context.Context, op *engine.Operation, h Handler, died <-chan struct{}) (r engine.Report) {
	if handlerCtx, cancel := op.Start(ctx, died); handlerCtx != nil {
		defer cancel(nil)
		returned := make(chan struct{})
		go func() {
			defer close(returned)
			op.Call(handlerCtx, h.Call)
		}()
		select {
		case <-returned:
		case <-died:
			err := errors.New("handler did not return in time")
			return engine.Report{State: store.StateInProgress, Outcome: dedupe.OutcomeLost, HandlerErr: err, Err: err}
		}
	}
	op.Finish(ctx, engine.Conditions{}, &r)
	return r
}

// Returning is a handler that returns at once.
func Returning(err error) Handler {
	return func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
		return dedupe.Result{Status: 200, Body: []byte(`"done"`)}, err
	}
}
