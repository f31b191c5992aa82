package flow

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// Check tests the invariants of the package comment, and names each one that does not hold. It is for tests.
func (s *Scheduler) Check(now time.Time) error {
	var c checker
	c.counts(s)
	c.entries(s)
	for _, class := range s.classes {
		c.line(s, &class.first, now)
		c.line(s, &class.retries, now)
	}
	c.must(4, s.inState[Running] <= s.cfg.Slots, "%d entries run", s.inState[Running])
	seated := s.inPlace[waiting].Messages
	c.must(6, seated <= s.cfg.WaitingRoom.Messages, "the waiting room holds %d entries", seated)
	for _, r := range s.returns {
		c.must(8, r.Why != Overflow || !s.receives(r.Entry).Last(), "%v overflows on its last receives", r.Entry.Owner)
		c.must(8, r.Why != PassedOn || s.receives(r.Entry).Spare(), "%v has no receive to spare", r.Entry.Owner)
		for _, e := range r.Entry.lane.entries {
			next := s.receives(e)
			next.Used++
			c.must(8, r.Why != HoldExpired || !next.Last(), "%v loses one of its last receives", e.Owner)
		}
	}
	return errors.Join(c...)
}

// A checker collects the invariants that do not hold, by their numbers in the package comment.
type checker []error

func (c *checker) must(invariant int, holds bool, format string, args ...any) {
	if !holds {
		*c = append(*c, fmt.Errorf("invariant %d: %s", invariant, fmt.Sprintf(format, args...)))
	}
}

func (c *checker) counts(s *Scheduler) {
	var inState [states]int
	var inPlace [places]Load
	held := map[Class]int{}
	halfDone, jobs := map[string]int{}, map[string]int{} // by operation
	for i, e := range s.held {
		c.must(1, e.index == i, "%v is at %d, not at %d", e.Owner, i, e.index)
		inState[e.state]++
		inPlace[e.place].add(e)
		held[e.Class]++
		halfDone[e.Class.Operation] += oneIf(e.halfDone)
		jobs[e.Class.Operation] += oneIf(e.state.hasJob())
	}
	c.must(1, inState == s.inState, "the states are %v, not %v", inState, s.inState)
	c.must(1, inPlace == s.inPlace, "the places are %v, not %v", inPlace, s.inPlace)
	same := func(n int, class *class) bool { return n == class.held }
	c.must(1, maps.EqualFunc(held, s.classes, same), "the classes do not match %v", held)
	for name, o := range s.operations {
		c.must(1, o.halfDone == halfDone[name], "%q has %d half done, not %d", name, halfDone[name], o.halfDone)
		c.must(1, o.jobs == jobs[name], "%q has %d jobs, not %d", name, jobs[name], o.jobs)
		c.must(4, o.maxJobs == 0 || o.jobs <= o.maxJobs, "%q has %d jobs", name, o.jobs)
	}
}

func (c *checker) entries(s *Scheduler) {
	heads, running := map[*Lane]int{}, map[*line]int{}
	for _, e := range s.held {
		if e.lane == nil {
			c.must(3, e.state == Settling && e.place == resting, "%v is %v without a lane", e.Owner, e.state)
			continue
		}
		c.must(1, slices.Contains(e.lane.entries, e), "%v is not in its lane", e.Owner)
		heads[e.lane] += oneIf(e.state != Behind && e.state != Settling)
		c.must(3, heads[e.lane] <= 1, "%v is a second head", e.Owner)
		active := e.state == Ready || e.state == Running
		c.must(2, !active || e.place == ordinary || e.place == waiting, "%v is %v and %v", e.Owner, e.state, e.place)
		running[e.line] += oneIf(e.state == Running)
		if e.state == Delayed {
			c.must(7, !s.wakeAt.IsZero() && !s.wakeAt.After(e.dueAt), "nobody wakes %v", e.Owner)
		}
	}
	inLines := 0
	for _, class := range s.classes {
		for _, l := range []*line{&class.first, &class.retries} {
			inLines += len(l.ready)
			c.must(1, l.running == running[l], "a line of %v runs %d, not %d", class.name, running[l], l.running)
		}
	}
	c.must(2, inLines == s.inState[Ready], "%d entries are in lines, and %d are ready", inLines, s.inState[Ready])
}

func (c *checker) line(s *Scheduler, l *line, now time.Time) {
	name, halfDone := l.class.name, 0
	for _, e := range l.ready {
		c.must(2, e.state == Ready && e.line == l, "%v is %v, but in a line of %v", e.Owner, e.state, name)
		c.must(2, l.isRetries() || !e.Refused(), "%v was refused, but is among the first tries of %v", e.Owner, name)
		halfDone += oneIf(e.halfDone)
	}
	c.must(1, halfDone == l.halfDone, "a line of %v has %d half done, not %d", name, halfDone, l.halfDone)
	c.must(5, l.credit >= 0 && l.credit <= s.fullCredit(), "a line of %v has the credit %d", name, l.credit)
	c.must(5, l.gap >= shortestGap && l.gap <= longestGap, "a line of %v has the gap %v", name, l.gap)
	h := l.turnHeap()
	c.must(7, l.hasTurn == slices.Contains(h.lines, l), "a line of %v is wrong about its turn", name)
	if l.hasTurn {
		parent := (l.turnIndex - 1) / 2
		c.must(7, slices.Contains(s.turns, h), "the heap of a line of %v is not in the list of turns", name)
		c.must(9, h.lines[l.turnIndex] == l && !h.Less(l.turnIndex, parent), "a line of %v is out of order", name)
	}
	if at, ok := s.startTime(l); ok && !l.hasTurn {
		woken := !s.wakeAt.IsZero() && !s.wakeAt.After(latest(at, now))
		c.must(7, woken, "nobody wakes a line of %v", name)
	}
}
