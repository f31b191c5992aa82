package sched

import (
	"math/rand/v2"
	"strconv"
	"testing"
	"time"
)

// If the scheduler compared only a subset of the scopes, it would balance the number of starts rather than the number
// of occupied slots, and the slow tenants would end up with all the slots.
func TestFastTenantKeepsItsSlotAmongManySlowTenants(t *testing.T) {
	t.Parallel()
	const slow, quickTasks = 40, 50
	s, now := New(Config{Slots: slow + 1, MultiTenant: true}), time.Unix(0, 0)
	for i := range 3 * slow {
		addReady(s, &Entry{Scope: OperationTenantScope{Tenant: strconv.Itoa(i % slow)}}, now)
	}
	for range quickTasks {
		addReady(s, &Entry{Scope: OperationTenantScope{Tenant: "quick"}}, now)
	}
	for range slow {
		s.StartNext(now)
	}
	for i := range quickTasks {
		e := s.StartNext(now)
		if e.Scope.Tenant != "quick" {
			t.Fatalf("after %d fast tasks, tenant %s got a second slot", i, e.Scope.Tenant)
		}
		now = now.Add(time.Millisecond)
		s.Finish(e, RunResult{Outcome: Succeeded}, now)
	}
}

func TestStartNextPicksHighestPriorityQueue(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(1, 0))
	s, now := New(Config{Slots: 150, SlotsByOperation: map[string]int{"0": 20}}), time.Unix(0, 0)
	for range 1000 {
		scope := OperationTenantScope{Operation: strconv.Itoa(rng.IntN(2)), Tenant: strconv.Itoa(rng.IntN(50))}
		addReady(s, &Entry{Scope: scope, ReceiveCount: 1 + rng.IntN(2)}, now)
	}
	var running []*Entry
	for s.CountInState(Ready) > 0 {
		now = now.Add(time.Duration(rng.IntN(3)) * time.Second)
		if want := bestQueue(s, now); want != nil && !s.allSlotsBusy() {
			e := s.StartNext(now)
			if e.readyQueue != want {
				t.Fatalf("started an entry in scope %v, want one in scope %v", e.Scope, want.scope.name)
			}
			running = append(running, e)
			continue
		}
		e := running[rng.IntN(len(running))]
		running = removeEntry(running, e)
		s.Finish(e, RunResult{Outcome: Succeeded}, now)
		s.Remove(e)
	}
}

// The finished entry is on its last allowed receive, so if it stayed in the lane, it would prevent the other entries
// from being evicted.
func TestEntryThatLeftLaneIsNotParkedAndDoesNotBlockEviction(t *testing.T) {
	t.Parallel()
	s, now := New(Config{Slots: 1, SharedQueue: true, MaxReceives: 100}), time.Unix(0, 0)
	done, next := &Entry{ReceiveCount: 100}, &Entry{ReceiveCount: 1}
	addReady(s, done, now)
	s.Add(next, done.lane, now)
	s.WaitBehindHead(next, done, now)
	s.Finish(s.StartNext(now), RunResult{Outcome: Succeeded}, now)
	s.LeaveLane(done)
	s.MakeLaneHead(next, now)
	s.Finish(s.StartNext(now), RunResult{Outcome: Unavailable, RetryLocally: true, Delay: time.Second}, now)
	if err := s.CheckInvariants(now); err != nil || done.IsParked() {
		t.Errorf("got pool %v and error %v, want the idle pool and no error", done.pool, err)
	}
	s.ProcessDueTimers(now.Add(time.Hour), 0)
	if got := s.TakeEvictions(); len(got) != 1 || got[0] != (Eviction{next, EvictHandoff}) {
		t.Errorf("got evictions %v, want the unavailable entry to be evicted after its handoff timeout", got)
	}
}

func TestEntryThatOnlyRechecksIsEvictedBeforeOneInAnOutage(t *testing.T) {
	t.Parallel()
	cfg := Config{Slots: 1, SharedQueue: true, MaxReceives: 100}
	cfg.MaxParked.Messages, cfg.MaxParked.Bytes = 1, 1<<20
	s, now := New(cfg), time.Unix(0, 0)
	rechecking, unavailable := &Entry{ReceiveCount: 1}, &Entry{ReceiveCount: 2}
	addReady(s, rechecking, now)
	s.Finish(s.StartNext(now), RunResult{RetryLocally: true, Park: true, Delay: time.Minute}, now)
	if got := s.compareEvictionOrder(rechecking, &Entry{scope: rechecking.scope, ReceiveCount: 2}); got <= 0 {
		t.Errorf("got order %d, want the rechecking entry before one with more receives", got)
	}
	addReady(s, unavailable, now)
	s.Finish(s.StartNext(now), RunResult{Outcome: Unavailable, RetryLocally: true, Delay: time.Second}, now)
	if got := s.TakeEvictions(); len(got) != 1 || got[0].Entry != rechecking {
		t.Errorf("got evictions %v, want only the rechecking entry", got)
	}
}

func addReady(s *Scheduler, e *Entry, now time.Time) {
	s.Add(e, &Lane{}, now)
	s.MakeLaneHead(e, now)
}

// bestQueue finds the highest-priority ready queue with a linear scan, as a reference for the scheduler's heaps.
func bestQueue(s *Scheduler, now time.Time) (best *readyQueue) {
	for _, scope := range s.scopes {
		for _, q := range []*readyQueue{&scope.firstTries, &scope.retries} {
			if len(q.ready) > 0 && !scope.operation.atTaskLimit() &&
				(best == nil || comparePriority(q, best, now) < 0) {
				best = q
			}
		}
	}
	return best
}
