package flow

import (
	"slices"
	"time"
)

// A worker cannot tell an outage from a fault of its own, such as a lost route or an old API key. So on a shared queue
// it holds a message only for a limited time, and then lets another worker try.

// drawHoldTime returns how long failures may keep an entry here, or 0 if it has no receive for going back.
//
// The jitter is wide on purpose. Healthy workers receive only what they can start, so if many messages went back
// together, the failing worker would get most of them again.
func (s *Scheduler) drawHoldTime(e *Entry) time.Duration {
	mean, ok := s.receives(e).HoldTime()
	if !ok {
		return 0
	}
	end := e.arrivedAt.Add(mean/2 + time.Duration(s.dice.Int64N(int64(mean))))
	// Rounding gives many entries of a large backlog the same end, so that their nacks and receives share batches.
	const distinctEnds = 100
	rounded := end.Truncate(mean / distinctEnds)
	return max(rounded.Sub(e.arrivedAt), mean/2)
}

// holdUntil keeps an entry here at least until t, because the next worker would not know of a Retry-After.
func (e *Entry) holdUntil(t time.Time) {
	if e.holdTime > 0 {
		e.holdTime = max(e.holdTime, t.Sub(e.arrivedAt))
	}
}

// holdExpired reports whether an idle entry should go back, with its lane. It asks for no Advance: the regular ones
// are precise enough, and let more nacks share a call.
func (s *Scheduler) holdExpired(e *Entry, now time.Time) bool {
	switch {
	case e.halfDone: // It would no longer count against MaxHalfDone.
		return false
	case !s.suspended && !e.heldByFailures():
		return false
	case now.Sub(e.arrivedAt) < e.holdTime:
		return false
	}
	// The whole lane would follow, so each of its entries needs a receive for that.
	return !slices.ContainsFunc(e.lane.entries, func(e *Entry) bool { return e.holdTime == 0 })
}

// HeldBack reports whether the head of a lane waits for more than a free slot.
func (s *Scheduler) HeldBack(e *Entry) bool {
	return e.idle() && (e.heldByFailures() || e.class.operation.atJobLimit())
}

// heldByFailures reports whether an idle entry waits because it has failed, or because others have.
func (e *Entry) heldByFailures() bool {
	o := e.class.operation
	return e.Refused() || e.line.credit == 0 || o.atHalfDoneLimit() || o.slowdown.active()
}
