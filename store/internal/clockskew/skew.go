// Package clockskew compares this machine's clock with a server's.
package clockskew

import (
	"sync"
	"time"
)

// An Estimator estimates how far this machine's clock is ahead. Each response bounds the offset, because it was made
// during the call. The estimate moves only as far as these bounds require. So successive responses narrow it down, and
// a slow response never makes a good clock look bad. An Estimator is safe for concurrent use.
type Estimator struct {
	mu        sync.Mutex
	ahead     time.Duration
	hasSample bool

	// These are the end of the last sample, with and without the monotonic clock's reading.
	sampledAt, sampledAtWall time.Time
}

// Estimate returns the estimate; ok is false before the first sample.
func (e *Estimator) Estimate() (ahead time.Duration, ok bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.aheadAt(time.Now()), e.hasSample
}

// aheadAt adds how far this machine's clock has been set since the last sample. Otherwise a clock that was just set
// back would renew a lease into the past, before any response could show the jump.
func (e *Estimator) aheadAt(now time.Time) time.Duration {
	if !e.hasSample {
		return 0
	}
	jump := now.Sub(e.sampledAtWall) - now.Sub(e.sampledAt)
	return e.ahead + jump.Truncate(time.Second) // The two clocks are not read at the same instant.
}

// AddSample adds a call whose response named the server's time, cut to the resolution.
// It uses wall-clock times, so a clock that was set during the call spoils this one sample.
func (e *Estimator) AddSample(start, end, server time.Time, resolution time.Duration) {
	least := start.Round(0).Sub(server.Add(resolution))
	most := end.Round(0).Sub(server)
	if least > most {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.ahead = min(max(e.aheadAt(end), least), most)
	e.hasSample = true
	e.sampledAt = end
	e.sampledAtWall = end.Round(0)
}
