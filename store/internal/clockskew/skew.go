// Package clockskew estimates the offset between the local clock and a server's clock.
package clockskew

import (
	"sync"
	"time"
)

// An Estimator estimates how far the local clock is ahead of a server's. The timestamp in a response was taken at some
// point during the call, which gives a lower and an upper bound on the offset. The estimate moves only as far as needed
// to stay within those bounds, so successive responses refine it and a slow response never makes an accurate clock look
// skewed. An Estimator is safe for concurrent use.
type Estimator struct {
	mu        sync.Mutex
	ahead     time.Duration
	hasSample bool

	// The end time of the last sample, with and without its monotonic clock reading.
	sampledAt, sampledAtWall time.Time
}

// Estimate returns how far the local clock is ahead of the server's. ok is false until a sample has been added.
func (e *Estimator) Estimate() (ahead time.Duration, ok bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.aheadAt(time.Now()), e.hasSample
}

// aheadAt returns the estimate, corrected for any jump of the local wall clock since the last sample. Without the
// correction, a worker whose clock was just set back could renew a lease with an expiry in the past before any response
// revealed the jump.
func (e *Estimator) aheadAt(now time.Time) time.Duration {
	if !e.hasSample {
		return 0
	}
	jump := now.Sub(e.sampledAtWall) - now.Sub(e.sampledAt)
	return e.ahead + jump.Truncate(time.Second) // Ignore noise from reading the two clocks at different instants.
}

// AddSample updates the estimate from a call that ran from start to end. server is the time that the server reported,
// truncated to resolution. AddSample uses wall-clock times, so a clock adjustment during the call distorts that sample.
func (e *Estimator) AddSample(start, end, server time.Time, resolution time.Duration) {
	lower := start.Round(0).Sub(server.Add(resolution))
	upper := end.Round(0).Sub(server)
	if lower > upper {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.ahead = min(max(e.aheadAt(end), lower), upper)
	e.hasSample = true
	e.sampledAt = end
	e.sampledAtWall = end.Round(0)
}
