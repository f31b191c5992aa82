package flow

import (
	"math/rand/v2"
	"strconv"
	"testing"
	"time"
)

// A scheduler that compared only some classes would share starts and not slots, and the slow tenants would take all.
func TestQuickTenantKeepsItsSlotAmongManySlowOnes(t *testing.T) {
	t.Parallel()
	const slow, quickJobs = 40, 50
	s, now := New(Config{Slots: slow + 1, SeveralTenants: true}), time.Unix(0, 0)
	for i := range 3 * slow {
		addReady(s, &Entry{Class: Class{Tenant: strconv.Itoa(i % slow)}}, now)
	}
	for range quickJobs {
		addReady(s, &Entry{Class: Class{Tenant: "quick"}}, now)
	}
	for range slow {
		s.Start(now)
	}
	for i := range quickJobs {
		e := s.Start(now)
		if e.Class.Tenant != "quick" {
			t.Fatalf("after %d quick jobs, tenant %s got a second slot", i, e.Class.Tenant)
		}
		now = now.Add(time.Millisecond)
		s.Finish(e, Result{Verdict: Succeeded}, now)
	}
}

func TestStartPicksTheBestOfAllLines(t *testing.T) {
	t.Parallel()
	dice := rand.New(rand.NewPCG(1, 0))
	s, now := New(Config{Slots: 150, SlotsOf: map[string]int{"0": 20}}), time.Unix(0, 0)
	for range 1000 {
		class := Class{Operation: strconv.Itoa(dice.IntN(2)), Tenant: strconv.Itoa(dice.IntN(50))}
		addReady(s, &Entry{Class: class, Receives: 1 + dice.IntN(2)}, now)
	}
	var running []*Entry
	for s.Count(Ready) > 0 {
		now = now.Add(time.Duration(dice.IntN(3)) * time.Second)
		if want := bestLine(s, now); want != nil && !s.slotsBusy() {
			e := s.Start(now)
			if e.line != want {
				t.Fatalf("a line of %v has started, want one of %v", e.Class, want.class.name)
			}
			running = append(running, e)
			continue
		}
		e := running[dice.IntN(len(running))]
		running = without(running, e)
		s.Finish(e, Result{Verdict: Succeeded}, now)
		s.Remove(e)
	}
}

// The finished entry is on its last receive. Within the lane, it would keep the others from going back.
func TestEntryThatLeftItsLaneTakesNoSeatAndHoldsNobody(t *testing.T) {
	t.Parallel()
	s, now := New(Config{Slots: 1, Shared: true, MaxReceives: 100}), time.Unix(0, 0)
	done, next := &Entry{Receives: 100}, &Entry{Receives: 1}
	addReady(s, done, now)
	s.Add(next, done.lane, now)
	s.Follow(next, done, now)
	s.Finish(s.Start(now), Result{Verdict: Succeeded}, now)
	s.LeaveLane(done)
	s.Lead(next, now)
	s.Finish(s.Start(now), Result{Verdict: Refused, Keep: true, Delay: time.Second}, now)
	if err := s.Check(now); err != nil || done.InWaitingRoom() {
		t.Errorf("got the place %v and the error %v, want resting and none", done.place, err)
	}
	s.Advance(now.Add(time.Hour), 0)
	if got := s.TakeReturns(); len(got) != 1 || got[0] != (Return{next, HoldExpired}) {
		t.Errorf("got the returns %v, want the refused entry after its hold time", got)
	}
}

func addReady(s *Scheduler, e *Entry, now time.Time) {
	s.Add(e, &Lane{}, now)
	s.Lead(e, now)
}

// bestLine compares all lines, without the heaps.
func bestLine(s *Scheduler, now time.Time) (best *line) {
	for _, c := range s.classes {
		for _, l := range []*line{&c.first, &c.retries} {
			if len(l.ready) > 0 && !c.operation.atJobLimit() && (best == nil || compareTurns(l, best, now) < 0) {
				best = l
			}
		}
	}
	return best
}
