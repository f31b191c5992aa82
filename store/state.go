package store

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/enum"
)

// State says where an operation stands. Expiry is not a state, because it depends on the time.
type State uint8

// The states. Stores keep their names, not their numbers.
const (
	StateAbsent     State = iota // nothing stored: the zero value
	StateInProgress              // claimed; the owner is presumed alive until LockedUntil
	StateRetryable               // not running; the same request may claim it again
	StateCompleted               // took effect; the result is replayed
	StateFailed                  // ended for good without an effect; the failure is replayed
	StateUnknown                 // the effect may have happened; a reconciler or a person must find out
)

// String gives the state's name as documented and stored.
func (s State) String() string {
	return enum.Name(s, "absent", "in_progress", "retryable", "completed", "failed", "unknown")
}

// ParseState is the inverse of [State.String]; ok is false for anything else.
func ParseState(s string) (state State, ok bool) {
	for st := StateAbsent; st <= StateUnknown; st++ {
		if st.String() == s {
			return st, true
		}
	}
	return StateAbsent, false
}

// Mode says what may run again after a worker has died. The application's dedupe.Recovery decides it:
//
//	AtLeastOnce, SameKey   Rerun
//	LookUp, Void           RerunUnlessBegun
//	AtMostOnce             NoRerun
type Mode uint8

// The recovery modes. Stores keep their names, not their numbers.
const (
	Rerun            Mode = iota + 1 // run the handler again
	RerunUnlessBegun                 // run it again unless a step is open
	NoRerun                          // always treat the outcome as unknown
)

// String gives the mode's name as documented and stored.
func (m Mode) String() string { return enum.Name(m-1, "rerun", "rerun_unless_begun", "no_rerun") }

// ParseMode is the inverse of [Mode.String]; ok is false for anything else.
func ParseMode(s string) (mode Mode, ok bool) {
	for m := Rerun; m <= NoRerun; m++ {
		if m.String() == s {
			return m, true
		}
	}
	return 0, false
}

// A HandlerKind says what is known about the handler of a claim. It decides who may go on with that handler's work.
type HandlerKind string

// The kinds of handler. Their values are stored.
const (
	HandlerPlain HandlerKind = ""      // it need not have steps, because its recovery covers the whole handler
	HandlerSteps HandlerKind = "steps" // every effect is in a step, because its recovery protects nothing else
	HandlerCall  HandlerKind = "call"  // it is one step that has the operation's name: see consumer.Call
)

// A Role says what a completion means. The two roles never share a record: a worker would take "accepted" for
// "performed", and skip the work.
type Role string

// The roles. Their values are stored.
const (
	RolePerform Role = ""       // a consumer, or [dedupe.Do]
	RoleAccept  Role = "accept" // an HTTP edge or a producer
)

// Attention says why a record is on the attention list, which reconcilers and operators read.
// A retry alone never clears it, or it could hide the problem. A completion, a failure or an operator's dismissal does.
type Attention uint8

// The reasons for attention are bit flags.
const (
	AttentionExhausted Attention = 1 << iota // the attempts are used up, or no message came for the next one
	AttentionUnknown                         // the outcome is or was unknown
	// AttentionDeclined marks an unknown record that only a person can resolve: the provider has declined it, but an
	// earlier attempt may have taken effect. It ends with the state.
	AttentionDeclined
	// AttentionRefused marks an operation that has been refused for four hours. It ends with [Record].RefusedSince.
	// The next attempt or a reconciler sets it, but the list does not wait for that: see [Record.MayNeedAttention].
	AttentionRefused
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
