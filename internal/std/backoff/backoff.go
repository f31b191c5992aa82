// Package backoff provides exponential backoff with jitter and a cancelable sleep.
package backoff

import (
	"context"
	"math/rand/v2"
	"time"
)

// Sleep waits for d. It returns false if ctx is done first.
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

// EqualJitter returns a random duration between d/2 and d, so that workers that fail together don't retry together.
func EqualJitter(d time.Duration) time.Duration { return d/2 + FullJitter(d/2) }

// AddJitter returns d plus up to 10% of random jitter. Use it when the delay must be at least d.
func AddJitter(d time.Duration) time.Duration { return d + FullJitter(d/10) }

// ExponentialDelay returns base * 2^n, capped at maxDelay.
func ExponentialDelay(base, maxDelay time.Duration, n int) time.Duration {
	for ; n > 0 && base < maxDelay; n-- {
		base *= 2
	}
	return min(base, maxDelay)
}

// Exponential is a jittered backoff whose delay starts at Base and doubles with each consecutive failure, up to Max.
type Exponential struct {
	Base, Max time.Duration
	Failures  int
}

// Next records a failure and returns how long to wait before retrying.
func (e *Exponential) Next() time.Duration {
	d := ExponentialDelay(e.Base, e.Max, e.Failures)
	e.Failures++
	return EqualJitter(d)
}

// Reset clears the failure count after a success.
func (e *Exponential) Reset() { e.Failures = 0 }
