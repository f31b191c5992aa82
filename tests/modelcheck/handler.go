package modelcheck

import "github.com/claimonce/claimonce/store"

// This file models the application's handler for the model checker. A handler is a sequence of steps: provider calls
// whose start and outcome (end) are stored in the record, so that a retry can skip those that have ended.

// A stepID names a step. A payout reserves money and transfers it. If the bank declines, it releases the hold. A
// consumer.Call has only the first step. A job has its effect outside any step.
type stepID uint8

const (
	reserve stepID = iota
	transfer
	releaseHold
	renamed // a step's new name after a deploy; starting it must not repeat the effect: see [NoRename]
)

const stepCount = int(renamed)

func stepNames() []string { return []string{"reserve", "transfer", "release", "renamed"} }

func (i stepID) String() string { return stepNames()[i] }

// A stepOutcome says how a step's request ended.
type stepOutcome uint8

const (
	notEnded stepOutcome = iota
	stepCompleted
	declined
	notStarted
	newKey // not started, and the provider would replay the rejection, so a higher Epoch changes the step's key
	timedOut
	stepOutcomeCount
)

// A workerStepReport is what a worker tells the store about its steps. It still holds a step's outcome after a lease
// renewal has saved it, like a real worker whose renewal got no response.
type workerStepReport struct {
	step                stepID
	stepResult          stepOutcome
	previousStepUnsaved bool // the previous step ended in this attempt, and no StartStep has saved that
}

const stepReportCount = stepCount * int(stepOutcomeCount) * 2

// packBits numbers the possible reports from 0 to stepReportCount-1, to index the cache of state transitions.
func (r workerStepReport) packBits() uint8 {
	return (uint8(r.step)*uint8(stepOutcomeCount)+uint8(r.stepResult))*2 + boolToInt(r.previousStepUnsaved)
}

// stepOutcomes returns the field StepOutcomes of the worker's events.
func (r workerStepReport) stepOutcomes() (ends []store.Step) {
	if r.previousStepUnsaved { // A transfer follows only a completed reserve, and a release only a declined transfer.
		ends = workerStepReport{
			step: r.step - 1, stepResult: [...]stepOutcome{transfer: stepCompleted, releaseHold: declined}[r.step],
		}.stepOutcomes()
	}
	if r.stepResult == notEnded {
		return ends
	}
	end := [stepOutcomeCount]store.Step{
		stepCompleted: {State: store.StepCompleted, ProviderID: placeholderText},
		declined:      {State: store.StepDeclined, DeclineReason: placeholderText},
		notStarted:    {State: store.StepNotStarted}, newKey: {State: store.StepNotStarted, Epoch: 1},
		timedOut: {State: store.StepStarted},
	}[r.stepResult]
	end.Name = r.step.String()
	return append(ends, end)
}

// nextStep is the handler: after a step has completed or was declined, it begins the next one or returns.
func (m *model) nextStep(step stepID, end stepOutcome) eventKind {
	switch {
	case m.Payout && (step == reserve && end == stepCompleted || step == transfer && end == declined):
		return startStep
	case end == stepCompleted:
		return complete
	}
	return fail
}

// skipStoredSteps skips the steps whose ends are stored.
// It returns the handler's next call, and the step that it is at.
func (m *model) skipStoredSteps(x *abstractRecord) (eventKind, stepID) {
	for step := reserve; ; step++ {
		end := stepCompleted
		if state := x.find(step).state; state == store.StepDeclined {
			end = declined
		} else if state != store.StepCompleted {
			return startStep, step
		}
		if v := m.nextStep(step, end); v != startStep {
			return v, step
		}
	}
}

// continueAfterStep goes on after the step of worker i has completed or was declined.
func (m *model) continueAfterStep(s *worldState, i int, end stepOutcome, does string) {
	w := &s.workers[i]
	if v := m.nextStep(w.step, end); v != startStep {
		m.returnFromHandler(s, i, v, end, does)
		return
	}
	n := *s
	next := &n.workers[i]
	next.stage = running
	next.workerStepReport = workerStepReport{step: w.step + 1, previousStepUnsaved: true}
	// Forget the ended step's idempotency key, and whether a decline of it would have been final.
	next.key = 0
	next.mayDecline = false
	m.emit(move{actor: int8(i), description: does}, n) //nolint:gosec // one of three
}

// returnFromHandler ends the step of worker i, and its handler.
func (m *model) returnFromHandler(s *worldState, i int, v eventKind, end stepOutcome, does string) {
	n := *s
	if !m.isJob() { // A job has no step whose end it could report.
		n.workers[i].stepResult = end
	}
	m.scheduleStoreCall(&n, i, v, does)
}

// isJob reports whether the scenario's handler has its effect without a step. It needs none if the effect commits in
// one transaction with the record, or if a single call is never rerun after a crash.
func (s *Scenario) isJob() bool {
	return s.Provider == Transaction || !s.Payout && !s.Call && s.Mode == store.NoRerun && s.Provider == IgnoresKeys
}

// handlerKind returns the kind of handler that the real client would store in the record. It tells the rules whether
// all effects are in steps.
func (s *Scenario) handlerKind() store.HandlerKind {
	// Rerunning after a crash is AtLeastOnce if the provider does not deduplicate, and NoRerun is AtMostOnce. Both
	// cover the whole handler, so they allow effects outside steps (HandlerPlain).
	// A VoidsKeys provider can block a key on request, but does not deduplicate.
	atLeastOnce := s.Mode == store.Rerun && (s.Provider == IgnoresKeys || s.Provider == VoidsKeys)
	switch {
	case s.isJob():
		return store.HandlerPlain
	case !s.Payout && !s.OneStep: // Payout and OneStep are the general handlers, so this is a consumer.Call.
		return store.HandlerCall
	case atLeastOnce, s.Mode == store.NoRerun:
		return store.HandlerPlain
	}
	return store.HandlerSteps
}
