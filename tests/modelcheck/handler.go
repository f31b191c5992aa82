package modelcheck

import "github.com/claimonce/claimonce/store"

// This file models the application's handler. A handler is a sequence of steps, which are provider calls whose start
// and outcome are stored in the record so that a retry can skip the finished ones.

// A stepID identifies a step. A payout reserves money and then transfers it, or releases the hold if the bank declines
// the transfer. A consumer.Call has only the first step, and a job performs its effect outside any step.
type stepID uint8

const (
	reserve stepID = iota
	transfer
	releaseHold
	renamed // a pseudo-step that stands for any step renamed by a deploy; see [NoRename]
)

const stepCount = int(renamed)

func stepNames() []string { return []string{"reserve", "transfer", "release", "renamed"} }

func (i stepID) String() string { return stepNames()[i] }

// A stepOutcome is the result of a step's request to the provider.
type stepOutcome uint8

const (
	notEnded stepOutcome = iota
	stepCompleted
	declined
	notStarted
	newKey // like notStarted, but also changes the step's key so that the provider won't replay the rejection
	timedOut
	stepOutcomeCount
)

// A workerStepReport is the step progress that a worker includes in its writes. It keeps a step's outcome even after a
// lease renewal has saved it, as a real worker does when the renewal's response is lost.
type workerStepReport struct {
	step                stepID
	stepResult          stepOutcome
	previousStepUnsaved bool // the previous step finished in this attempt, but no StartStep has saved its outcome
}

const stepReportCount = stepCount * int(stepOutcomeCount) * 2

// packBits encodes the report as a number from 0 to stepReportCount-1, for use as an index into the decision cache.
func (r workerStepReport) packBits() uint8 {
	return (uint8(r.step)*uint8(stepOutcomeCount)+uint8(r.stepResult))*2 + boolToInt(r.previousStepUnsaved)
}

// stepOutcomes returns the value of the StepOutcomes field for the worker's events.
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

// nextStep models the handler's control flow. It returns the event that follows a completed or declined step: either
// the start of the next step or the handler's outcome.
func (m *model) nextStep(step stepID, end stepOutcome) eventKind {
	switch {
	case m.Payout && (step == reserve && end == stepCompleted || step == transfer && end == declined):
		return startStep
	case end == stepCompleted:
		return complete
	}
	return fail
}

// skipStoredSteps skips the steps that the record shows as completed or declined. It returns the handler's next store
// call and the step that the handler has reached.
func (m *model) skipStoredSteps(rec *abstractRecord) (eventKind, stepID) {
	for step := reserve; ; step++ {
		end := stepCompleted
		if state := rec.find(step).state; state == store.StepDeclined {
			end = declined
		} else if state != store.StepCompleted {
			return startStep, step
		}
		if v := m.nextStep(step, end); v != startStep {
			return v, step
		}
	}
}

// continueAfterStep advances worker i's handler after its current step completes or is declined.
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
	// Reset the fields that applied only to the finished step.
	next.key = 0
	next.mayDecline = false
	m.emit(move{actor: int8(i), description: does}, n) //nolint:gosec // i < 3
}

// returnFromHandler makes worker i's handler return. end is the outcome of the current step, and v is the event that
// the worker then sends to the store.
func (m *model) returnFromHandler(s *worldState, i int, v eventKind, end stepOutcome, does string) {
	n := *s
	if !m.isJob() { // A job has no steps, so it has no step outcome to report.
		n.workers[i].stepResult = end
	}
	m.scheduleStoreCall(&n, i, v, does)
}

// isJob reports whether the scenario's handler performs its effect outside a step. No step is needed if the effect
// commits in the same transaction as the record, or if the handler makes a single call and is never rerun after a
// crash.
func (s *Scenario) isJob() bool {
	return s.Provider == Transaction || !s.Payout && !s.Call && s.Mode == store.NoRerun && s.Provider == IgnoresKeys
}

// handlerKind returns the kind of handler that the real client would store in the record. It tells the rules whether
// all effects are in steps.
func (s *Scenario) handlerKind() store.HandlerKind {
	// With a provider that does not deduplicate (IgnoresKeys or VoidsKeys), mode Rerun corresponds to AtLeastOnce.
	// NoRerun corresponds to AtMostOnce. Both strategies apply to the handler as a whole, so it may have effects
	// outside its steps (HandlerPlain).
	atLeastOnce := s.Mode == store.Rerun && (s.Provider == IgnoresKeys || s.Provider == VoidsKeys)
	switch {
	case s.isJob():
		return store.HandlerPlain
	case !s.Payout && !s.OneStep: // The handler has no explicit steps, so it is a consumer.Call.
		return store.HandlerCall
	case atLeastOnce, s.Mode == store.NoRerun:
		return store.HandlerPlain
	}
	return store.HandlerSteps
}
