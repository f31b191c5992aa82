package modelcheck

import (
	"time"

	"github.com/claimonce/claimonce/internal/rules"
)

// Time passes by a tick, a day or a window. That reaches the moments before, at and after each time that a rule checks.
//
// A lease ends just before its second tick, so its owner trusts it only at the first. Another worker sees it as over at
// the fourth tick, or at the third if its clock is fast by the margin.
const (
	tick   = 10 * time.Second
	margin = tick
	lease  = 2*tick - time.Millisecond
	// Where timing is assumed to hold, a worker's pause and a request in flight each last at most a tick.
	askAfter  = margin + 2*tick
	answering = tick // a reconciler's lease
	attention = 24 * time.Hour
	memory    = 12 * time.Hour // of a provider that forgets
	window    = 7 * 24 * time.Hour
	day       = attention + 10*tick
)

// trusted is the number of ticks for which an owner may act after it first sent a write.
const trusted = 2

// now is an arbitrary whole second. Step always sees this time.
func now() time.Time { return time.Date(2026, time.March, 1, 12, 0, 0, 0, time.UTC) }

func limits(attempts int, forgets bool) rules.Rules {
	r := rules.Rules{
		Window: window, Lease: lease, SkewMargin: margin, AttemptBound: attempts, AttentionAfter: attention,
	}
	if forgets {
		r.DownstreamMemory = memory
	}
	return r
}

// An instant is a time of a record, counted from now.
type instant time.Duration

const unset = instant(1<<63 - 1)

func since(t time.Time) instant {
	if t.IsZero() {
		return unset
	}
	return instant(t.Sub(now()))
}

func (i instant) time() time.Time {
	if i == unset {
		return time.Time{}
	}
	return now().Add(time.Duration(i))
}

func (i instant) after(d time.Duration) instant {
	if i == unset {
		return unset
	}
	return i - instant(d)
}

// notBefore merges all instants that are too old for any rule to tell apart.
func (i instant) notBefore(earliest instant) instant { return max(i, earliest) }

// eitherOr rounds an instant that is a day or a window away. Ticks never add up to that much.
func (i instant) eitherOr(near, ahead, past instant) instant {
	switch {
	case i == unset:
		return unset
	case i > near:
		return ahead
	}
	return past
}
