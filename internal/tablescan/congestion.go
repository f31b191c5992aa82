package tablescan

import "time"

const (
	// A page counts as slow if its latency exceeds both slowPageThreshold and slowPageFactor times that of the fastest
	// full page. Latency is often the only sign of throttling, because the SDK retries throttled requests. The second
	// condition keeps a consistently slow network from being mistaken for congestion.
	slowPageThreshold = 500 * time.Millisecond
	slowPageFactor    = 4

	// windowGrowthFactor doubles the congestion window in 35 pages. That is fast enough to recover from a stray error,
	// and slow enough that the scan seldom pushes a busy table back into throttling.
	windowGrowthFactor = 1.02
	// nominalPageLatency is the assumed time to read a page. It is used to convert a window smaller than one page into
	// a pause between pages, which is about 13s at minWindow.
	nominalPageLatency = 100 * time.Millisecond
	minWindow          = 1.0 / 128
)

// congestionControl uses a TCP-style congestion window to keep a scan from consuming capacity that the workers need.
// The zero value allows one page at a time.
type congestionControl struct {
	window     float64       // maximum pages in flight; if less than 1, the scan pauses between pages
	minLatency time.Duration // lowest latency observed for a full page
	reducedAt  time.Time     // when the window was last reduced; zero if it never was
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

// adjustCongestionWindow grows or shrinks the window based on a response. inUse is the number of pages that the scan
// actually has in flight, which can be less than the window allows.
func (c *congestionControl) adjustCongestionWindow(r pageResponse, inUse float64, maxWindow int) {
	if c.window == 0 {
		c.window = 1
	}
	if r.err == nil && r.page.NextCursor != "" && (c.minLatency == 0 || r.latency < c.minLatency) {
		c.minLatency = max(r.latency, 1)
	}
	switch {
	case r.startedAt.Before(c.reducedAt): // Ignore requests sent before the last reduction; they reflect the old rate.
	case r.err != nil || r.latency > max(slowPageThreshold, slowPageFactor*c.minLatency):
		c.window = max(min(c.window, inUse)/2, minWindow)
		c.reducedAt = time.Now()
		if r.err == nil && c.window == minWindow { // Still slow at the minimum rate, so this is the new baseline.
			c.minLatency = r.latency
		}
	case r.latency > slowPageThreshold: // Don't add readers if the store is consistently slow.
		c.window = min(c.window*windowGrowthFactor, max(c.window, 1))
	case c.reducedAt.IsZero():
		c.window++
	default:
		c.window *= windowGrowthFactor
	}
	c.window = min(c.window, float64(maxWindow))
}
