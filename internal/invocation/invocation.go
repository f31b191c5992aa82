// Package invocation tells a consumer that it serves a function, whose process is frozen between two batches.
package invocation

import (
	"context"
	"time"
)

// SettleTime is how long messages may take to be settled, after the time for their outcomes is over.
const SettleTime = 800 * time.Millisecond

// A Report is what a function must know about a batch, beyond its events.
type Report struct {
	// Check says why no message could run. The messages were nacked even after a set-up error, which gives a person an
	// hour to fix it.
	Check error
	// LeftRunning names a handler, a step, a finder or a call that has not returned, or is "".
	LeftRunning string
}

type key struct{}

// Begin returns a context for Consumer.Handle or Consumer.Sweep, which fill in the report.
// No reconciler runs in a function, so each delivery then asks the provider about its own record.
func Begin(ctx context.Context) (context.Context, *Report) {
	r := &Report{}
	return context.WithValue(ctx, key{}, r), r
}

// Of returns the report of a context from [Begin], or nil.
func Of(ctx context.Context) *Report {
	r, _ := ctx.Value(key{}).(*Report)
	return r
}
