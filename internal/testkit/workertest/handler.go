package workertest

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// A Handler is what a rig runs for each message.
type Handler = func(context.Context, *dedupe.Operation, Order) (string, error)

// Takes returns a handler that succeeds after d, unless its context ends first.
func Takes(d time.Duration) Handler {
	return func(ctx context.Context, _ *dedupe.Operation, _ Order) (string, error) { return "done", Wait(ctx, d) }
}

// Blocks returns a handler that ignores its context, and succeeds after d.
func Blocks(d time.Duration) Handler {
	return func(context.Context, *dedupe.Operation, Order) (string, error) {
		Elapse(d)
		return "done", nil
	}
}

// Fails returns a handler that always returns err.
func Fails(err error) Handler {
	return func(context.Context, *dedupe.Operation, Order) (string, error) { return "", err }
}

// InStep returns a handler that runs h as its only step, "pay".
func InStep(h Handler) Handler {
	return func(ctx context.Context, op *dedupe.Operation, o Order) (string, error) {
		return dedupe.Step(ctx, op, "pay", func(ctx context.Context, _ string) (string, error) { return h(ctx, op, o) })
	}
}
