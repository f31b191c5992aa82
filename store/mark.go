package store

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/enum"
)

// A Mark is what a [Record] knows about one step. Use the methods of Record to read the marks.
type Mark struct {
	Step  string    // the step's name
	At    time.Time // to the millisecond; no request of the step is older
	State StepState
	Text  string // the provider's id if the step is finished, or the provider's refusal
	Epoch int    // part of the step's key; raised after a refusal that the provider remembers
}

// StepState says where a step stands.
type StepState uint8

// The states of a step. Stores keep their names, not their numbers.
const (
	StepOpen     StepState = iota // the last attempt began it, and has not reported its end
	StepNotBegun                  // it has had no effect, and may run again
	StepInDoubt                   // an earlier attempt of it may have taken effect
	StepFinished                  // it took effect, and never runs again
	StepDeclined                  // the provider refused it for good, and it never runs again
)

// String gives the state's name as documented and stored.
func (s StepState) String() string {
	return enum.Name(s, "open", "not_begun", "in_doubt", "finished", "declined")
}

// ParseStepState is the inverse of [StepState.String]; ok is false for anything else.
func ParseStepState(s string) (state StepState, ok bool) {
	for st := StepOpen; st <= StepDeclined; st++ {
		if st.String() == s {
			return st, true
		}
	}
	return StepOpen, false
}

// Interrupted returns the step that is open or in doubt. There is at most one.
// An unknown record may have none, because some modes do not mark the first step or protect code outside steps.
func (r Record) Interrupted() (step Mark, ok bool) {
	for _, m := range r.Marks {
		if m.State == StepOpen || m.State == StepInDoubt {
			return m, true
		}
	}
	return step, false
}

// AwaitsFinder reports whether a finder of the record's Source could say what became of its interrupted step.
// Under a recovery without finders, an effect outside the steps may be the one in doubt.
func (r Record) AwaitsFinder() bool {
	_, interrupted := r.Interrupted()
	open := r.State == StateUnknown || r.State == StateInProgress
	return open && interrupted && r.Mode == RerunUnlessBegun && r.NeedsAttention&AttentionDeclined == 0
}

// HalfDone reports whether a step has taken effect although the operation has not completed.
// Never tell anybody that such an operation had no effect.
func (r Record) HalfDone() bool {
	finished := func(m Mark) bool { return m.State == StepFinished }
	return r.State != StateCompleted && slices.ContainsFunc(r.Marks, finished)
}
