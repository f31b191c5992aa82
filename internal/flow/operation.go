package flow

import "time"

// An operation has the limits that hold for all of its tenants together. A limit of zero means none.
// The settings name the operations, so there are few, and none is ever forgotten.
type operation struct {
	jobs, maxJobs         int // Running or Hung
	halfDone, maxHalfDone int
}

func (s *Scheduler) operationOf(c Class) *operation {
	o := s.operations[c.Operation]
	if o == nil {
		o = &operation{maxJobs: s.cfg.SlotsOf[c.Operation], maxHalfDone: s.cfg.MaxHalfDone}
		s.operations[c.Operation] = o
	}
	return o
}

// atJobLimit reports whether no entry of the operation may start.
func (o *operation) atJobLimit() bool { return o.maxJobs > 0 && o.jobs >= o.maxJobs }

// atHalfDoneLimit reports whether only its half-done entries may start.
// The limit bounds money, so it holds back healthy tenants too.
func (o *operation) atHalfDoneLimit() bool { return o.maxHalfDone > 0 && o.halfDone >= o.maxHalfDone }

func (o *operation) atLimit() bool { return o.atJobLimit() || o.atHalfDoneLimit() }

func (s *Scheduler) countHalfDone(e *Entry) {
	if s.cfg.MaxHalfDone > 0 && !e.halfDone {
		e.halfDone = true
		e.class.operation.halfDone++
	}
}

func (s *Scheduler) uncountHalfDone(e *Entry, now time.Time) {
	if e.halfDone {
		e.halfDone = false
		e.class.operation.halfDone--
		s.wake(now) // Other lines may start again.
	}
}
