// Package bulkcall limits the rate and concurrency of the calls that an operator's bulk command makes.
package bulkcall

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/internal/std/backoff"
)

// MaxConcurrentKeys is how many keys, or their dead letters, are handled concurrently. Each makes its own requests to
// the store, so handling a million keys sequentially would take half a day.
const MaxConcurrentKeys = 16

// maxCatchUp is how far a runner may fall behind and still make up for it. Sub-millisecond sleeps take much longer than
// requested, so a runner that never caught up would miss a high rate.
const maxCatchUp = 20 * time.Millisecond

// A Runner makes the concurrent calls of a bulk command. It is not safe for concurrent use. It doesn't use x/time/rate,
// because packages admin and console must depend only on the standard library.
//
// Invariants:
//   - The rate may protect a provider, so a stall is not followed by a burst. Missed turns are dropped, and at most a
//     second's worth of calls is in flight, because stalled calls resume together.
//   - A call is never canceled because another has failed. A canceled write could be applied without its audit entry.
type Runner struct {
	maxInFlight int
	interval    time.Duration // between the starts of two calls; 0 if the rate is unlimited
	due         time.Time     // when the next call may start
}

// NewRunner returns a runner that starts at most perSecond calls a second, or has no rate limit if that is 0.
func NewRunner(perSecond float64) *Runner {
	r := &Runner{maxInFlight: MaxConcurrentKeys, due: time.Now()}
	if perSecond > 0 {
		r.maxInFlight = int(min(math.Ceil(perSecond), MaxConcurrentKeys))
		r.interval = time.Duration(float64(time.Second) / perSecond)
	}
	return r
}

// NewUnpacedRunner returns a runner that has no rate limit, and at most maxInFlight calls in flight.
func NewUnpacedRunner(maxInFlight int) *Runner { return &Runner{maxInFlight: maxInFlight} }

// Run handles the items numbered 0 to n-1. It calls admit, which may be nil, for one item at a time, and then starts
// that item's call. It starts no more once ctx is done or either function has failed. It waits for the calls in flight,
// and returns the result of each item that it has reached.
func (r *Runner) Run(ctx context.Context, n int, admit, call func(i int) error) []error {
	var (
		results = make([]error, n)
		slots   = make(chan struct{}, r.maxInFlight)
		wg      sync.WaitGroup
		failed  atomic.Bool
	)
	defer wg.Wait()
	for i := range n {
		slots <- struct{}{}
		if !r.AwaitTurn(ctx) || failed.Load() {
			return results[:i]
		}
		if admit != nil {
			results[i] = admit(i)
		}
		if results[i] != nil {
			return results[:i+1]
		}
		wg.Go(func() {
			defer func() { <-slots }()
			results[i] = call(i)
			failed.CompareAndSwap(false, results[i] != nil)
		})
	}
	return results
}

// AwaitTurn waits until the rate allows another call. It returns false if ctx is done.
func (r *Runner) AwaitTurn(ctx context.Context) bool {
	switch wait := time.Until(r.due); {
	case wait > 0:
		backoff.Sleep(ctx, wait)
	case wait < -maxCatchUp:
		r.due = time.Now()
	}
	r.due = r.due.Add(r.interval)
	return ctx.Err() == nil
}
