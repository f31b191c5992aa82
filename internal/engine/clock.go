package engine

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
)

// This file provides the current time. An engine has two clocks: the local one and the store's, which is inferred from
// the store's responses. Either may be wrong or be adjusted at any moment, so the engine assumes only that the true
// time lies between them.
//
//   - A deadline that permits an action (lease expiry, maxLatency, record expiry) is computed from the later clock and
//     checked against the earlier one. The action may be permitted late, but never early.
//   - A deadline that forbids an action (a provider's key TTL, a message's maximum age) is computed from the earlier
//     clock and checked against the later one. The action may be forbidden early, but never late.

// Now returns the earlier of the local time and the store's time. Any time before it is definitely in the past.
func (eng *Engine) Now() time.Time {
	earlier, _ := eng.readClocks()
	return earlier
}

// LaterNow returns the later of the local time and the store's time. Any time after it is definitely in the future.
func (eng *Engine) LaterNow() time.Time {
	earlier, gap := eng.readClocks()
	return earlier.Add(gap)
}

// StoreNow returns the current time according to the store. All processes agree on it, which makes it suitable for
// dividing work among them. It may be wrong, so never base a decision about an operation on it.
func (eng *Engine) StoreNow() time.Time { return time.Now().Add(-eng.aheadOfStore()) }

// RulesAndNow returns the rules and the current time to use with [rules.Rules.Apply]. Both are based on the same clock
// reading.
func (eng *Engine) RulesAndNow() (rules.Rules, time.Time) {
	now, gap := eng.readClocks()
	r := eng.Rules()
	r.ClockGap = gap
	return r, now
}

func (eng *Engine) readClocks() (earlier time.Time, gap time.Duration) {
	ahead := eng.aheadOfStore()
	return time.Now().Add(-max(ahead, 0)), ahead.Abs()
}

// aheadOfStore returns how far this machine's clock is ahead of the store's, or 0 if that is not known.
func (eng *Engine) aheadOfStore() time.Duration {
	if eng.clockSkew == nil {
		return 0
	}
	if ahead, ok := eng.clockSkew(); ok {
		return ahead
	}
	return 0
}

// warnIfClocksDiffer logs a single warning each time the local and store clocks drift more than MaxClockSkew apart.
func (eng *Engine) warnIfClocksDiffer(ctx context.Context, gap time.Duration) {
	differ := gap > eng.cfg.MaxClockSkew
	changed := eng.clocksDiffer.CompareAndSwap(!differ, differ)
	if changed && differ {
		eng.cfg.Logger.WarnContext(ctx,
			"the clocks of this machine and the store differ, which delays takeovers; synchronize both",
			"ahead_of_store", eng.aheadOfStore().String(), "max_clock_skew", eng.cfg.MaxClockSkew.String())
	}
}
