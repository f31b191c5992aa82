// Package detachedctx makes the contexts of calls that must go on after their caller's context has ended, such as the
// write of an outcome. In a container they get the time that they ask for. On AWS Lambda, none may pass the
// invocation's end, which is the hard deadline.
package detachedctx

import (
	"context"
	"time"
)

type hardDeadlineKey struct{}

// WithHardDeadline sets the time at which open contexts from [WithTimeout] and [WithGracePeriod] end.
// It does not end ctx itself.
func WithHardDeadline(ctx context.Context, end time.Time) context.Context {
	return context.WithValue(ctx, hardDeadlineKey{}, end)
}

// HardDeadline returns the time that [WithHardDeadline] has set, or the zero time.
func HardDeadline(ctx context.Context) time.Time {
	end, _ := ctx.Value(hardDeadlineKey{}).(time.Time)
	return end
}

// WithTimeout returns a context that ends after d, whatever happens to ctx.
func WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), CapToHardDeadline(ctx, d))
}

// WithGracePeriod returns a context that ends d after ctx does, ignoring ctx's deadline.
func WithGracePeriod(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	out, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(CapToHardDeadline(ctx, d), cancel) })
	return out, func() {
		stop()
		cancel()
	}
}

// hardDeadlineGrace is how long after the hard deadline a Lambda function still waits for its work.
const hardDeadlineGrace = time.Second

// CapToHardDeadline shortens the time for a call that begins now.
//
// A call keeps its time if nobody waits for it any more. Its handler has outlived the invocation in a process that
// still runs, and a late outcome is better than none.
func CapToHardDeadline(ctx context.Context, d time.Duration) time.Duration {
	end := HardDeadline(ctx)
	if end.IsZero() || time.Since(end) > hardDeadlineGrace {
		return d
	}
	return min(d, time.Until(end))
}

// BatchSettleTimeout is how long the messages of a batch may take to be acked, nacked or dead-lettered, once the time
// for storing their outcomes is over.
// It is short, because a batch may have a hard deadline. The worker enforces it, and the Lambda adapter reserves time
// for it.
const BatchSettleTimeout = 800 * time.Millisecond
