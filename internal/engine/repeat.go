package engine

import (
	"context"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/internal/httpretryguard"
)

// This file stops a step that repeats an earlier attempt's request before the provider forgets its downstream key. The
// rules check the key when the step starts, but the step may then wait for a slow write, a rate limiter or a
// connection.
//
// Only that step is stopped, and the lease stays valid. If the repeated request succeeds after the deadline, the
// handler can therefore still run its remaining steps.

var errKeyExpiring = fmt.Errorf("the provider is about to forget the downstream key: %w", context.DeadlineExceeded)

// stepLease returns the running step's right to send requests.
func (op *Operation) stepLease() httpretryguard.Lease {
	if op.repeatDeadline.IsZero() {
		return &op.lease
	}
	return repeatLease{op, op.repeatDeadline}
}

// A repeatLease is the operation's lease, cut short at the deadline for repeating a request.
type repeatLease struct {
	op       *Operation
	deadline time.Time
}

// Err implements [httpretryguard.Lease].
func (l repeatLease) Err() error {
	if l.op.engine.LaterNow().After(l.deadline) {
		return errKeyExpiring
	}
	return l.op.lease.Err()
}

// cancelAtRepeatDeadline returns a context that is canceled at the deadline for repeating a request. It uses a timer,
// because some SDKs drop their default timeout if the context has a deadline. Call stop once the step has returned.
func (op *Operation) cancelAtRepeatDeadline(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(op.repeatDeadline.Sub(op.engine.LaterNow()), func() { cancel(errKeyExpiring) })
	return ctx, func() {
		timer.Stop()
		cancel(nil)
	}
}
