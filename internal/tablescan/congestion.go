package tablescan

import "time"

const (
	// A page is slow if it takes longer than slowPageThreshold,
	// and slowPageFactor times as long as the fastest full page.
	// Throttling often shows only in this way, because the SDK retries. A steadily slow network is no congestion.
	slowPageThreshold = 500 * time.Millisecond
	slowPageFactor    = 4

	// windowGrowthFactor doubles the congestion window in 35 pages. That is fast enough to recover from a stray error,
	// and slow enough that the scan seldom pushes a busy table back into throttling.
	windowGrowthFactor = 1.02
	// nominalPageLatency converts a window below one page into a pause. The smallest window pauses for about 13 s.
	nominalPageLatency = 100 * time.Millisecond
	minWindow          = 1.0 / 128
)

// congestionControl keeps a scan from taking capacity that the workers need, much as TCP does.
// The zero value allows one page at a time.
type congestionControl struct {
	window     float64       // how many pages may be in flight; below 1, the scan pauses after each
	minLatency time.Duration // of the full pages
	reducedAt  time.Time     // zero until the first congestion
}

// maxInFlight returns how many pages may be in flight.
func (c *congestionControl) maxInFlight() int { return max(int(c.window), 1) }

// pageDelay returns how long to wait after a page.
func (c *congestionControl) pageDelay() time.Duration {
	if c.window >= 1 {
		return 0
	}
	return time.Duration(float64(nominalPageLatency) * (1/c.window - 1))
}

// adjustCongestionWindow adjusts the window to a response.
// inUse is how many pages the scan would otherwise have in flight.
func (c *congestionControl) adjustCongestionWindow(r pageResponse, inUse float64, maxWindow int) {
	if c.window == 0 {
		c.window = 1
	}
	if r.err == nil && r.page.NextCursor != "" && (c.minLatency == 0 || r.latency < c.minLatency) {
		c.minLatency = max(r.latency, 1)
	}
	switch {
	case r.startedAt.Before(c.reducedAt): // It was requested at the old speed, so it says nothing of the new one.
	case r.err != nil || r.latency > max(slowPageThreshold, slowPageFactor*c.minLatency):
		c.window = max(min(c.window, inUse)/2, minWindow)
		c.reducedAt = time.Now()
		if r.err == nil && c.window == minWindow { // The scan cannot be the cause, so this is the store's usual speed.
			c.minLatency = r.latency
		}
	case r.latency > slowPageThreshold: // A store that was never fast gets no further reader.
		c.window = min(c.window*windowGrowthFactor, max(c.window, 1))
	case c.reducedAt.IsZero():
		c.window++
	default:
		c.window *= windowGrowthFactor
	}
	c.window = min(c.window, float64(maxWindow))
}
