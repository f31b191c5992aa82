package modelcheck

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
)

// This file models time for the model checker. The clock stands still, and the record's times move back instead. So
// states that differ only in absolute time are equal, and the search can end.

// Time passes by a tick (half the lease of a claim), a day, or a window (how long a finished record is kept). That
// reaches the moments before, at and after each time that a rule checks.
//
// A lease ends just before its second tick, so its owner trusts it only at the first. Another worker sees it as over at
// the fourth tick, or at the third if its clock is fast by the tolerated margin, maxClockSkew.
const (
	tick         = 10 * time.Second
	maxClockSkew = tick
	lease        = 2*tick - time.Millisecond
	// Where timing is assumed to hold, a worker's pause and a request in flight each last at most a tick.
	lookupDelay    = maxClockSkew + 2*tick
	reconcileLease = tick // a reconciler's lease
	attention      = 24 * time.Hour
	keyTTL         = 12 * time.Hour // of a provider that forgets
	window         = 7 * 24 * time.Hour
	day            = attention + 10*tick
)

// trusted is a lease in ticks: how long a worker may call the provider after it sent its claim or a renewal.
const trusted = 2

// fixedNow is an arbitrary whole second. Apply always sees this time.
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

// A relativeTime is a time of a record, counted from now.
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

// clampMin merges all instants that are too old for any rule to tell apart.
func (r relativeTime) clampMin(earliest relativeTime) relativeTime { return max(r, earliest) }

// roundCoarsely reduces a distant deadline, a day or a window away, to ahead or past. Otherwise each tick toward it
// would make a new state. So only a long time jump reaches it, and ticks never do.
func (r relativeTime) roundCoarsely(near, ahead, past relativeTime) relativeTime {
	switch {
	case r == unset:
		return unset
	case r > near:
		return ahead
	}
	return past
}

// exploreTimeJumps tries each span that may pass, and the deletion of an expired record.
func (m *model) exploreTimeJumps(s *worldState) {
	if m.canAdvanceClock(s) {
		n := *s
		// windowJustEnded lasts for the one tick in which skewed clocks disagree on whether the record has expired.
		// After that, old messages are rejected, so any message is a new operation. If the record may be forgotten
		// (canExpire), the provider's count of effects therefore starts again.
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
	// Jump to just before the record's expiry, if its whole window is still ahead and nobody is at work. The scenario
	// limits how often.
	if s.isIdle() && expires > relativeTime(window) && expires != unset && s.faultsUsed.windows < m.Windows {
		n := *s
		n.faultsUsed.windows++
		n.windowJustEnded = true
		m.advanceTime(&n, aWindow, 0)
		m.emit(move{actor: theTime, description: "the window passes, but for the clocks' margin"}, n)
	}
	if expires <= 0 && !s.windowJustEnded {
		n := *s
		n.deleteRecord()
		m.emit(move{actor: theStore, description: "deletes what has expired"}, n)
	}
}

func (s *worldState) deleteRecord() {
	s.bumpRevision()
	s.record = absent
	s.setOwner(noWorker)
}

// advanceTime lets a span pass for the record, and so many ticks for the workers.
func (m *model) advanceTime(s *worldState, p timeJump, ticks uint8) {
	s.record = m.cache.recordAfterTimeJump(s.record, p)
	for i := range s.workers {
		w := &s.workers[i]
		if w.pendingClaimRecord != 0 {
			w.pendingClaimRecord = m.cache.recordAfterTimeJump(w.pendingClaimRecord, p)
		}
		// The ages matter only while the worker may still call the provider. They stop rising where no check tells them
		// apart: at the lease's end, or a tick later if the worker may overrun its lease (ShortPause).
		if w.stage != idle && w.needsValidLease() {
			w.callAge = min(w.callAge+ticks, trusted)
			w.confirmedWriteAge = min(w.confirmedWriteAge+ticks, trusted+boolToInt(m.Pause == ShortPause))
		}
		if w.late && m.Pause != AnyPause { // canAdvanceClock needs the age of a delayed request to limit it.
			w.lateRequestAge += ticks
		}
	}
}

// canAdvanceClock reports whether a tick can pass without making anybody later than the scenario allows. A worker that
// has checked its lease (acting) must have its effect within that lease, or one tick later under ShortPause. A delayed
// provider request (late) must arrive within a tick. AnyPause lifts both limits.
func (m *model) canAdvanceClock(s *worldState) bool {
	latest := [...]uint8{PauseWithinLease: trusted - 1, ShortPause: trusted}
	return m.Pause == AnyPause || !slices.ContainsFunc(s.workers[:], func(w workerState) bool {
		return w.stage == acting && w.confirmedWriteAge >= latest[m.Pause] || w.late && w.lateRequestAge > 0
	})
}

// hasCallInFlight reports whether an effect or a claim may still land.
func (s *worldState) hasCallInFlight() bool {
	return slices.ContainsFunc(s.workers[:], func(w workerState) bool {
		return w.stage == acting || w.late || w.pendingClaimRecord != 0
	})
}
