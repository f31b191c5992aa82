package modelcheck

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
)

// This file models time. Instead of advancing the clock, the model moves the record's timestamps back. States that
// differ only in absolute time are therefore equal, which allows the search to terminate.

// Time advances by a tick (half a lease), a day, or a window (how long a finished record is kept). These jumps are
// enough to reach the moments before, at and after every deadline that a rule checks.
//
// A lease lasts just under two ticks, so its owner treats it as expired after two. Other workers treat it as expired
// after four ticks, or after three if their clock is ahead by maxClockSkew.
const (
	tick         = 10 * time.Second
	maxClockSkew = tick
	lease        = 2*tick - time.Millisecond
	// In scenarios with bounded delays, a worker's pause and an in-flight request each last at most one tick.
	lookupDelay    = maxClockSkew + 2*tick
	reconcileLease = tick
	attention      = 24 * time.Hour
	keyTTL         = 12 * time.Hour // how long a ForgetsKeys provider remembers a key
	window         = 7 * 24 * time.Hour
	day            = attention + 10*tick
)

// trusted is the lease duration in ticks. A worker may call the provider for this long after sending a claim or
// renewal.
const trusted = 2

// fixedNow returns the model's current time, an arbitrary whole second that never changes.
func fixedNow() time.Time { return time.Date(2026, time.March, 1, 12, 0, 0, 0, time.UTC) }

func newRules(attempts int, forgets bool) rules.Rules {
	r := rules.Rules{
		Window: window, Lease: lease, MaxClockSkew: maxClockSkew, MaxAttempts: attempts, AttentionAfter: attention,
	}
	if forgets {
		r.DownstreamKeyTTL = keyTTL
	}
	return r
}

// A relativeTime is a record's timestamp, expressed as an offset from now.
type relativeTime time.Duration

const unset = relativeTime(1<<63 - 1)

func relativeTimeOf(t time.Time) relativeTime {
	if t.IsZero() {
		return unset
	}
	return relativeTime(t.Sub(fixedNow()))
}

func (r relativeTime) toAbsolute() time.Time {
	if r == unset {
		return time.Time{}
	}
	return fixedNow().Add(time.Duration(r))
}

func (r relativeTime) agedBy(d time.Duration) relativeTime {
	if r == unset {
		return unset
	}
	return r - relativeTime(d)
}

// clampMin returns the later of r and earliest, so that timestamps too old to affect any rule become equal.
func (r relativeTime) clampMin(earliest relativeTime) relativeTime { return max(r, earliest) }

// roundCoarsely reduces a distant deadline to one of two values: the argument ahead if r > near, and the argument past
// otherwise. Without this, every tick toward the deadline would create a new state. As a result, only a long time jump
// can reach the deadline.
func (r relativeTime) roundCoarsely(near, ahead, past relativeTime) relativeTime {
	switch {
	case r == unset:
		return unset
	case r > near:
		return ahead
	}
	return past
}

// exploreTimeJumps explores each way of advancing the clock, as well as the deletion of an expired record.
func (m *model) exploreTimeJumps(s *worldState) {
	if m.canAdvanceClock(s) {
		n := *s
		// windowJustEnded lasts for the one tick in which skewed clocks disagree on whether the record has expired.
		// After that, old messages are rejected, so any message is a new operation. The provider's effect counts are
		// therefore reset if the record is allowed to expire.
		n.windowJustEnded = false
		if s.windowJustEnded && m.recordOf(s).canExpire() {
			n.bank = providerModel{}
			if m.recordOf(s).isPartlyCompleted() { // A new operation must not inherit the old one's steps.
				n.deleteRecord()
			}
		}
		m.advanceTime(&n, aTick, 1)
		m.emit(move{actor: theTime, description: "half a lease passes"}, n)
	}
	// A call stays in flight for a whole day only in a scenario that assumes nothing about timing (AnyPause).
	if m.Pause == AnyPause || !s.hasCallInFlight() {
		n := *s
		m.advanceTime(&n, aDay, trusted+1)
		for step := 0; m.Provider == ForgetsKeys && step < stepCount; step++ {
			n.bank[step].knownKeys = 0
		}
		if n != *s && !s.windowJustEnded {
			m.emit(move{actor: theTime, description: "a day passes"}, n)
		}
	}
	expires := m.recordOf(s).expires
	// Jump to just before the record expires, provided that its retention period has only just begun and the system is
	// idle. The scenario limits the number of these jumps.
	if s.isIdle() && expires > relativeTime(window) && expires != unset && s.faultsUsed.windows < m.Windows {
		n := *s
		n.faultsUsed.windows++
		n.windowJustEnded = true
		m.advanceTime(&n, aWindow, 0)
		m.emit(move{actor: theTime, description: "the window passes, except for the clock skew margin"}, n)
	}
	if expires <= 0 && !s.windowJustEnded {
		n := *s
		n.deleteRecord()
		m.emit(move{actor: theStore, description: "deletes the expired record"}, n)
	}
}

func (s *worldState) deleteRecord() {
	s.bumpRevision()
	s.record = absent
	s.setOwner(noWorker)
}

// advanceTime ages the record by jump and the workers by the given number of ticks.
func (m *model) advanceTime(s *worldState, jump timeJump, ticks uint8) {
	s.record = m.cache.recordAfterTimeJump(s.record, jump)
	for i := range s.workers {
		w := &s.workers[i]
		if w.pendingClaimRecord != 0 {
			w.pendingClaimRecord = m.cache.recordAfterTimeJump(w.pendingClaimRecord, jump)
		}
		// Track the age of the worker's writes only while it may still call the provider. Stop counting once the lease
		// has expired (one tick later under ShortPause), because higher values would behave the same.
		if w.stage != idle && w.needsValidLease() {
			w.callAge = min(w.callAge+ticks, trusted)
			w.confirmedWriteAge = min(w.confirmedWriteAge+ticks, trusted+boolToInt(m.Pause == ShortPause))
		}
		if w.late && m.Pause != AnyPause { // canAdvanceClock uses this age to bound the request's delay.
			w.lateRequestAge += ticks
		}
	}
}

// canAdvanceClock reports whether a tick can pass without exceeding the scenario's limits on delays. A worker that has
// checked its lease (acting) must perform its effect within that lease, or up to one tick later under ShortPause. A
// delayed provider request (late) must arrive within a tick. AnyPause lifts both limits.
func (m *model) canAdvanceClock(s *worldState) bool {
	latest := [...]uint8{PauseWithinLease: trusted - 1, ShortPause: trusted}
	return m.Pause == AnyPause || !slices.ContainsFunc(s.workers[:], func(w workerState) bool {
		return w.stage == acting && w.confirmedWriteAge >= latest[m.Pause] || w.late && w.lateRequestAge > 0
	})
}

// hasCallInFlight reports whether a provider request or a claim may still take effect.
func (s *worldState) hasCallInFlight() bool {
	return slices.ContainsFunc(s.workers[:], func(w workerState) bool {
		return w.stage == acting || w.late || w.pendingClaimRecord != 0
	})
}
