package modelcheck

import "github.com/claimonce/claimonce/store"

// A stepID names a step. A payout reserves money and transfers it. If the bank declines, it releases the hold.
// A Call has only the first step, and a job has none.
type stepID uint8

const (
	reserve stepID = iota
	transfer
	releaseHold
	renamed // no handler has it: see [NoRename]
)

const stepCount = int(renamed)

func stepNames() []string { return []string{"reserve", "transfer", "release", "renamed"} }

func (i stepID) String() string { return stepNames()[i] }

// An ending says how a step's request ended.
type ending uint8

const (
	notEnded ending = iota
	finished
	declined
	notBegun
	newKey // not begun, and the provider remembers the refusal
	timedOut
	endings
)

// A progress is what a worker tells the store about its steps.
// It keeps an end after a renewal has saved it, as a worker does whose renewal got no answer.
type progress struct {
	step    stepID
	end     ending
	unsaved bool // the previous step ended in this attempt, and no Begin has saved that
}

const progresses = stepCount * int(endings) * 2

func (p progress) code() uint8 { return (uint8(p.step)*uint8(endings)+uint8(p.end))*2 + one(p.unsaved) }

// ends returns the Ends of the worker's events.
func (p progress) ends() (ends []store.Step) {
	if p.unsaved {
		ends = progress{step: p.step - 1, end: [...]ending{transfer: finished, releaseHold: declined}[p.step]}.ends()
	}
	if p.end == notEnded {
		return ends
	}
	end := [endings]store.Step{
		finished: {State: store.StepCompleted, ProviderID: text},
		declined: {State: store.StepDeclined, DeclineReason: text},
		notBegun: {State: store.StepNotStarted}, newKey: {State: store.StepNotStarted, Epoch: 1},
		timedOut: {State: store.StepStarted},
	}[p.end]
	end.Name = p.step.String()
	return append(ends, end)
}

// follows is the handler: after a step has finished or was declined, it begins the next one or returns.
func (m *model) follows(step stepID, end ending) verb {
	switch {
	case m.Payout && (step == reserve && end == finished || step == transfer && end == declined):
		return begin
	case end == finished:
		return complete
	}
	return fail
}

// replay skips the steps whose ends are stored. It returns the handler's next call, and the step that it is at.
func (m *model) replay(x *shape) (verb, stepID) {
	for step := reserve; ; step++ {
		end := finished
		if state := x.mark(step).state; state == store.StepDeclined {
			end = declined
		} else if state != store.StepCompleted {
			return begin, step
		}
		if v := m.follows(step, end); v != begin {
			return v, step
		}
	}
}

// stepEnds goes on after the step of worker i has finished or was declined.
func (m *model) stepEnds(s *state, i int, end ending, does string) {
	w := &s.workers[i]
	if v := m.follows(w.step, end); v != begin {
		m.returns(s, i, v, end, does)
		return
	}
	n := *s
	next := &n.workers[i]
	next.at = running
	next.progress = progress{step: w.step + 1, unsaved: true}
	next.key = 0
	next.mayDecline = false
	m.emit(move{who: int8(i), does: does}, n) //nolint:gosec // one of three
}

// returns ends the step of worker i, and its handler.
func (m *model) returns(s *state, i int, v verb, end ending, does string) {
	n := *s
	if !m.isJob() {
		n.workers[i].end = end
	}
	m.goesOn(&n, i, v, does)
}

// isJob reports whether the handler has its effect without a step.
func (w *World) isJob() bool {
	return w.Provider == Transaction || !w.Payout && w.Mode == store.NoRerun && w.Provider == Plain
}

// handler returns the kind of handler that a ledger would store.
func (w *World) handler() store.HandlerKind {
	atLeastOnce := w.Mode == store.Rerun && (w.Provider == Plain || w.Provider == Voids)
	switch {
	case w.isJob():
		return store.HandlerPlain
	case !w.Payout && !w.OneStep:
		return store.HandlerCall
	case atLeastOnce, w.Mode == store.NoRerun:
		return store.HandlerPlain
	}
	return store.HandlerSteps
}
