package rules

import "github.com/claimonce/claimonce/internal/enum"

// Outcome is the rules' answer to an event.
type Outcome uint8

// Outcomes.
const (
	OutcomeClaimed   Outcome = iota + 1 // the caller owns the operation and is to run it
	OutcomeReplay                       // completed: answer from the stored result
	OutcomeFailed                       // failed: answer from the stored failure
	OutcomeBusy                         // another owner is presumed alive
	OutcomePending                      // unknown: to be reconciled
	OutcomeExhausted                    // out of attempts: dead-letter it; operators see it listed
	OutcomeMismatch                     // same key, other request or role: refused for good
	OutcomeApplied                      // the event was recorded
	OutcomeRepeated                     // it had been recorded before; nothing to do
	OutcomeLost                         // the record is not the caller's (any more)
	OutcomeRefused                      // the record's state does not allow it
)

// String gives the outcome's name as documented.
func (o Outcome) String() string {
	return enum.Name(o-1, "claimed", "replay", "failed", "busy", "pending", "exhausted", "mismatch",
		"applied", "repeated", "lost", "refused")
}

// A Note reports an incident, in addition to the outcome.
type Note uint8

// Notes are bit flags.
const (
	// NoteAbandoned means that a lease expired without an outcome.
	NoteAbandoned Note = 1 << iota
	// NoteContradicted means that the owner's late outcome differs from how the record was resolved.
	NoteContradicted
	// NoteEffectByLostOwner means that a worker reports an effect of an operation that it no longer owns.
	NoteEffectByLostOwner
	// NoteNothingBegun means that a handler completed without a step, although its recovery protects only steps.
	NoteNothingBegun
	// NoteForsaken means that no message came to run a retryable operation again.
	NoteForsaken
	// NoteLongRefused means that an operation has joined the attention list, because it was refused for four hours.
	NoteLongRefused
)
