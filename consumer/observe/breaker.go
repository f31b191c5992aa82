package observe

import (
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/retry"
)

// breaker lets messages pass without a claim while the store is down, so that only a few of them wait for a timeout.
type breaker struct {
	mu        sync.Mutex
	failures  int // in a row
	nextProbe time.Time
	probing   bool
	pauses    retry.Backoff
}

// openAfter is above 1, because a single failure may be the fault of one record.
const openAfter = 3

// allow reports whether a claim may be made, and whether that claim is the probe of an open breaker.
func (b *breaker) allow() (allowed, probe bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.failures < openAfter {
		return true, false
	}
	if b.probing || time.Now().Before(b.nextProbe) {
		return false, false
	}
	b.probing = true
	return true, true
}

// record takes the result of an allowed claim. It reports whether the breaker has opened or closed.
func (b *breaker) record(probe, answered bool) (changed bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	wasOpen := b.failures >= openAfter
	b.probing = b.probing && !probe
	if answered {
		b.failures = 0
		b.pauses.Reset()
		return wasOpen
	}
	if wasOpen && !probe { // The claim began before the breaker opened, so it must not lengthen the pause.
		return false
	}
	if b.failures++; b.failures < openAfter {
		return false
	}
	b.nextProbe = time.Now().Add(b.pauses.Next())
	return !wasOpen
}
