package engine

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
)

// This file tells the time. An engine has two clocks: this machine's, and the store's as its responses show it. Either
// can be wrong, and can be corrected at any moment, so the true time is only known to lie between them.
//
//   - A time that allows an action is written by the later clock, and judged by the earlier one: the end of a lease,
//     maxLatency, and a record's expiry. The action then comes late, but never early.
//   - A time that forbids an action starts by the earlier clock, and is judged by the later one: a provider's key TTL,
//     and a message's age. The action then stops early, but never late.

// Now returns the time by the earlier clock. A time before it has certainly passed.
func (eng *Engine) Now() time.Time {
	earlier, _ := eng.readClocks()
	return earlier
}

// LaterNow returns the time by the later clock. A time after it has certainly not come yet.
func (eng *Engine) LaterNow() time.Time {
	earlier, gap := eng.readClocks()
	return earlier.Add(gap)
}

// StoreNow returns the time by the store's clock. All processes agree on it, so it serves to share out work among them.
// It can be wrong, so it must decide nothing about an operation.
func (eng *Engine) StoreNow() time.Time { return time.Now().Add(-eng.aheadOfStore()) }

// RulesAndNow returns the rules and the time for [rules.Rules.Apply], from one reading of both clocks.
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

// warnIfClocksDiffer logs one warning each time that the clocks move further apart than MaxClockSkew.
func (eng *Engine) warnIfClocksDiffer(ctx context.Context, gap time.Duration) {
	differ := gap > eng.cfg.MaxClockSkew
	changed := eng.clocksDiffer.CompareAndSwap(!differ, differ)
	if changed && differ {
		eng.cfg.Logger.WarnContext(ctx,
			"the clocks of this machine and the store differ, which delays takeovers; synchronize both",
			"ahead_of_store", eng.aheadOfStore().String(), "max_clock_skew", eng.cfg.MaxClockSkew.String())
	}
}
