package outcome

import "github.com/claimonce/claimonce/internal/enum"

// An Outcome is the ledger's answer to a claim or another event. 0 means none.
type Outcome uint8

// The outcomes. A claim has one of the first seven, or NotAllowed.
const (
	Claimed    Outcome = iota + 1 // the caller owns the operation and is to run it
	Replay                        // completed: answer from the stored result
	Failed                        // failed: answer from the stored failure
	Busy                          // another owner is presumed alive
	Pending                       // unknown: to be reconciled
	Exhausted                     // out of attempts: dead-letter it; operators see it listed
	Mismatch                      // same key, other request or role: refused for good
	Applied                       // the event was recorded
	Repeated                      // it had been recorded before; nothing to do
	Lost                          // the record is not the caller's (any more)
	NotAllowed                    // the record's state does not allow it
)

// String gives the name that logs and metrics use, such as "claimed".
func (o Outcome) String() string {
	return enum.Name(o-1, "claimed", "replay", "failed", "busy", "pending", "exhausted", "mismatch",
		"applied", "repeated", "lost", "not_allowed")
}

// A Note reports an incident, in addition to the outcome. 0 means none.
type Note uint8

// Notes are bit flags. Test for one with note&NoteAbandoned != 0.
const (
	// NoteAbandoned means that a lease expired without an outcome.
	NoteAbandoned Note = 1 << iota
	// NoteContradicted means that the owner's late outcome differs from how the record was resolved.
	NoteContradicted
	// NoteEffectByLostOwner means that a worker reports an effect of an operation that it no longer owns.
	NoteEffectByLostOwner
	// NoteNothingBegun means that a handler completed without a step, although its recovery protects only steps.
	// It is not reported once the operation has completed with a step in this process.
	NoteNothingBegun
	// NoteNeverRedelivered means that no message came to run a retryable operation again.
	NoteNeverRedelivered
	// NoteLongRefused means that an operation has joined the attention list, because it was refused for four hours.
	NoteLongRefused
	// NoteLastStepDeclined means that a handler has caught a decline and succeeded, with no completed step after it.
	NoteLastStepDeclined
)
