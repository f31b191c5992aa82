package edge

import (
	"context"
	"errors"
	"net/http"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// run answers the request that owns the claim. The record decides the answer: a client never hears of a success or a
// final failure that was not recorded.
func (x *exchange) run(ctx context.Context, op *engine.Operation, handler engine.Handler) *problem {
	running, stop := context.WithCancel(ctx)
	defer stop()
	op.LimitStepWrites(x.ledger.Tuning().EdgeTimeout)
	var res dedupe.Result
	r := op.Run(running, func(ctx context.Context, op *engine.Operation) (_ dedupe.Result, err error) {
		defer stop() // This starts the OutcomeTimeout. Otherwise the request would last as long as a store's outage.
		res, err = handler(ctx, op)
		return res, err
	})

	crash, panicked := errors.AsType[*dedupe.PanicError](r.HandlerErr)
	if panicked {
		x.logError(ctx, "the handler panicked", "err", crash, "stack", string(crash.Stack))
	}
	switch {
	case r.Err != nil:
		x.logError(ctx, "the outcome could not be recorded", "err", r.Err)
		return outcomePending(0)
	case panicked:
		return handlerFailed(0)
	case r.State != store.StateCompleted && r.State != store.StateFailed:
		return x.unfinished(ctx, r)
	}
	if p := x.dispatch(ctx, r.Record, false); p != nil {
		return p
	}
	// If the store rejected the handler's transaction, the record has no result, and the handler's response is wrong.
	if x.response.status != 0 && r.Record.Result != nil {
		x.response.send()
		return nil
	}
	return x.respond(r.Record, res)
}

// unfinished answers a run that left the operation retryable or unknown.
func (x *exchange) unfinished(ctx context.Context, r engine.Report) *problem {
	if r.Event == (rules.Fail{}).Name() { // It was declined, but an earlier attempt or step may have taken effect.
		return outcomePending(0)
	}
	if status, ok := errors.AsType[statusError](r.HandlerErr); ok {
		if status >= 500 && r.Record.HalfDone() { // Its text may say that nothing happened, as not_committed does.
			return handlerFailed(0)
		}
		final4xx := status/100 == 4 && !x.response.meaning().Retry
		// Such a status would tell the client that nothing happened.
		if status < 500 && r.State == store.StateUnknown || final4xx && r.Record.MayHaveEffect || r.Record.HalfDone() {
			return outcomePending(0)
		}
		header := x.response.written
		if status >= 500 && r.State == store.StateRetryable && header.Get("Retry-After") == "" {
			header.Set("Retry-After", "1")
		}
		x.response.send()
		return nil
	}
	// The error's text may quote the request, so it stays in the record.
	x.logError(ctx, "the handler failed; the record has the reason", "state", r.State.String())
	switch {
	case r.State == store.StateUnknown:
		return outcomePending(r.Delay)
	case engine.AsksForRetry(r.HandlerErr) && !r.Record.MayHaveEffect && !r.Record.HalfDone():
		return retryable(http.StatusServiceUnavailable, "not_committed", "The operation has had no effect.", r.Delay)
	}
	return handlerFailed(r.Delay)
}
