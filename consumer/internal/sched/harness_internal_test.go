package sched

import (
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/std/optionaltime"
)

// A harness simulates the worker and the clock. It calls ProcessDueTimers only at the time that NextWakeTime returns,
// so tests notice if the scheduler fails to schedule a wake-up.
type harness struct {
	t          *testing.T
	s          *Scheduler
	began, now time.Time
	lanes      map[string]*Lane
	runs       []run // tasks in progress

	unsettled   bool // simulates an unresponsive broker, so entries stay Settling
	storeIsSlow bool // simulates running tasks that are all waiting for the store
	printed     []string
}

// A run is a running task with a predetermined end time and result.
type run struct {
	entry  *Entry
	endsAt time.Time
	result RunResult
}

func (h *harness) configure(cfg Config) {
	h.s, h.lanes, h.runs = New(cfg), map[string]*Lane{}, nil
	h.began = time.Date(2000, time.January, 1, 0, 0, 0, 0, time.UTC)
	h.now = h.began
}

// afterEvent checks the invariants and carries out evictions. Like the worker's applyScheduleLocked, it is called after
// every event.
func (h *harness) afterEvent() {
	h.t.Helper()
	h.s.CanStart(h.now)
	if err := h.s.CheckInvariants(h.now); err != nil {
		h.t.Fatalf("after %v: %v", h.now.Sub(h.began), err)
	}
	for _, ev := range h.s.TakeEvictions() {
		h.print("%s goes back after %v: %v", nameOf(ev.Entry), h.now.Sub(h.began), ev.Reason)
		for _, e := range slices.Backward(slices.Clone(ev.Entry.lane.entries)) { // Evict the whole lane with its head.
			h.drop(e)
		}
	}
}

// add adds e to the named lane, or to a new lane if laneName is empty.
func (h *harness) add(e *Entry, laneName string) {
	lane := h.lanes[laneName]
	if lane == nil || laneName == "" {
		lane = &Lane{}
		h.lanes[laneName] = lane
	}
	h.s.Add(e, lane, h.now)
	if head := lane.entries[0]; head == e {
		h.s.MakeLaneHead(e, h.now)
	} else {
		h.s.WaitBehindHead(e, head, h.now)
	}
	h.afterEvent()
}

func (h *harness) start() *Entry {
	defer h.afterEvent()
	return h.s.StartNext(h.now)
}

func (h *harness) startAll() (names []string) {
	for e := h.start(); e != nil; e = h.start() {
		names = append(names, nameOf(e))
	}
	return names
}

func (h *harness) finish(e *Entry, r RunResult) {
	if e.state != Running && e.state != Hung {
		h.t.Fatalf("%v cannot finish, because it is %v", e.UserData, e.state)
	}
	h.s.Finish(e, r, h.now)
	h.afterEvent()
	if !r.RetryLocally {
		h.drop(e)
	}
}

func (h *harness) hang(e *Entry) {
	h.s.MarkHung(e)
	h.afterEvent()
}

func (h *harness) drop(e *Entry) {
	h.s.MarkSettling(e, h.now)
	if !h.unsettled {
		h.s.Remove(e)
		if rest := e.lane.entries; len(rest) > 0 && rest[0].state == Blocked {
			h.s.MakeLaneHead(rest[0], h.now)
		}
	}
	h.afterEvent()
}

// wakesBy reports whether a wake-up is scheduled at or before end.
func (h *harness) wakesBy(end time.Time) bool {
	return !h.s.NextWakeTime().IsZero() && !h.s.NextWakeTime().After(end)
}

func (h *harness) advance() {
	inHandlers := h.s.CountInState(Running)
	if h.storeIsSlow {
		inHandlers = 0
	}
	h.now = optionaltime.Latest(h.now, h.s.NextWakeTime())
	h.s.ProcessDueTimers(h.now, inHandlers)
	h.afterEvent()
}

func (h *harness) waitUntil(end time.Time) {
	for h.wakesBy(end) {
		h.advance()
	}
	h.now = end
}

// run simulates the worker for the given duration, starting entries whenever the scheduler allows. The task function
// returns the duration and result of each run.
func (h *harness) run(lasts time.Duration, task func(*Entry) (time.Duration, RunResult)) {
	for end := h.now.Add(lasts); ; {
		for e := h.start(); e != nil; e = h.start() {
			takes, result := task(e)
			h.runs = append(h.runs, run{e, h.now.Add(takes), result})
		}
		slices.SortStableFunc(h.runs, func(a, b run) int { return a.endsAt.Compare(b.endsAt) })
		switch finishes := len(h.runs) > 0 && !h.runs[0].endsAt.After(end); {
		case finishes && !h.wakesBy(h.runs[0].endsAt):
			next := h.runs[0]
			h.runs, h.now = h.runs[1:], next.endsAt
			h.finish(next.entry, next.result)
		case h.wakesBy(end):
			h.advance()
		default:
			h.now = end
			return
		}
	}
}
