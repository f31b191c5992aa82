// Package detachedctx creates contexts for calls that must continue after the caller's context is canceled, such as
// writing an outcome. In a container, these calls get their full timeout. On AWS Lambda, the timeout is capped at the
// end of the invocation, which this package calls the hard deadline.
package detachedctx

import (
	"context"
	"time"
)

type hardDeadlineKey struct{}

// WithHardDeadline returns a copy of ctx with a hard deadline, which caps the durations given to [WithTimeout] and
// [WithGracePeriod]. The returned context itself is not canceled at that deadline.
func WithHardDeadline(ctx context.Context, deadline time.Time) context.Context {
	return context.WithValue(ctx, hardDeadlineKey{}, deadline)
}

// HardDeadline returns the deadline set by [WithHardDeadline], or the zero time if there is none.
func HardDeadline(ctx context.Context) time.Time {
	deadline, _ := ctx.Value(hardDeadlineKey{}).(time.Time)
	return deadline
}

// WithTimeout returns a context that ignores the cancellation of ctx and expires after d, subject to the hard deadline.
func WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), CapToHardDeadline(ctx, d))
}

// WithGracePeriod returns a context that is canceled a grace period d after ctx is done. It does not inherit the
// deadline of ctx.
func WithGracePeriod(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	detached, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(CapToHardDeadline(ctx, d), cancel) })
	return detached, func() {
		stop()
		cancel()
	}
}

// hardDeadlineGrace is how long a Lambda function keeps waiting for unfinished work after the hard deadline.
const hardDeadlineGrace = time.Second

// CapToHardDeadline caps the timeout d so that a call starting now does not run past the hard deadline.
//
// If the deadline passed so long ago that nothing is waiting for the call, d is returned unchanged. This happens when a
// handler outlives its invocation in a process that is still running, and storing its outcome late is better than
// losing it.
func CapToHardDeadline(ctx context.Context, d time.Duration) time.Duration {
	deadline := HardDeadline(ctx)
	if deadline.IsZero() || time.Since(deadline) > hardDeadlineGrace {
		return d
	}
	return min(d, time.Until(deadline))
}

// BatchSettleTimeout is the time allowed for acking, nacking or dead-lettering the messages of a batch after the time
// for storing their outcomes runs out. It is short because the batch may have a hard deadline. The worker enforces this
// timeout, and the Lambda adapter reserves time for it.
const BatchSettleTimeout = 800 * time.Millisecond
