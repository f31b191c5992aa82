// Package backoff computes exponential backoff delays with jitter, and sleeps for them.
package backoff

import (
	"context"
	"math/rand/v2"
	"time"
)

// Sleep waits for d. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// FullJitter returns a random duration of at most d.
func FullJitter(d time.Duration) time.Duration {
	if d <= 0 {
		return 0
	}
	return rand.N(d) //nolint:gosec // spreads load, guards nothing
}

// EqualJitter spreads a duration over its upper half, so that workers that failed together do not return together.
func EqualJitter(d time.Duration) time.Duration { return d/2 + FullJitter(d/2) }

// AddJitter adds up to a tenth, for a delay that must not be shorter than d.
func AddJitter(d time.Duration) time.Duration { return d + FullJitter(d/10) }

// ExponentialDelay is base * 2^n, at most maxDelay.
func ExponentialDelay(base, maxDelay time.Duration, n int) time.Duration {
	for ; n > 0 && base < maxDelay; n-- {
		base *= 2
	}
	return min(base, maxDelay)
}

// Exponential waits longer after each failure in a row, from Base to Max.
type Exponential struct {
	Base, Max time.Duration
	Failures  int
}

// Next counts a failure and returns the delay.
func (e *Exponential) Next() time.Duration {
	d := ExponentialDelay(e.Base, e.Max, e.Failures)
	e.Failures++
	return EqualJitter(d)
}

// Reset clears the failures after a success.
func (e *Exponential) Reset() { e.Failures = 0 }
