package dedupe

import "time"

// An Event is something that happens to a record. [Rules.Step] says what becomes of it.
//
//sumtype:decl
type Event interface {
	// Name is the event's name in documentation, logs and scripts.
	Name() string
	event()
}

// Claim asks to own the operation and to run it.
type Claim struct {
	Owner       string // made fresh for each claim
	Fingerprint string
	Role        Role
	// Equivalent holds digests of the same request under older schemes, so that new settings cause no false mismatch.
	Equivalent []string
	// Unaddressed is the digest of an HTTP request's method and body alone. Only a redirected record needs it.
	Unaddressed   string
	Mode          Mode
	Transactional bool
	Trace         string // see [Record].Trace
	MessageID     string // see [Request]
}

// Renew extends the owner's lease. In all events of an owner, Undone names the steps given to [Operation.Undone].
type Renew struct {
	Owner  string
	Undone []string
}

// Begin marks that the owner is about to perform the effect called Step, and renews the lease.
type Begin struct {
	Owner  string
	Step   string
	Undone []string
}

// Complete records that the operation took effect.
type Complete struct {
	Owner  string
	Result *Result
	Undone []string
}

// Fail records that the operation ended for good without an effect.
type Fail struct {
	Owner     string
	MessageID string // see [Request]
	Reason    string
	Undone    []string
	Result    *Result // the answer for duplicates, if there is one
	Partial   bool    // several steps are open: mode Rerun has no marks to show it
}

// Cause says why a run is released.
type Cause uint8

// Causes of a [Release].
const (
	CausePlainError   Cause = iota + 1 // the handler returned an error or panicked: proves nothing
	CauseNotCommitted                  // the handler says that its last step had no effect
	CauseNeverStarted                  // the handler was never started; not counted
	CauseGivenUp                       // a claim whose answer never came: see rule 2 of [Store]; not counted
)

// String gives the cause's name as documented.
func (c Cause) String() string {
	return nameOf(c-1, "plain_error", "not_committed", "never_started", "given_up")
}

// Release gives the operation back, if its cause and the record's mode and marks allow it.
type Release struct {
	Owner     string
	Cause     Cause
	MessageID string // see [Request]
	Partial   bool   // for CauseNotCommitted: see [Fail]
	NewKey    bool   // for CauseNotCommitted: see [RetryWithNewKey]
	Reason    string
	// Draining means that the worker was stopping. The attempt is not counted, because a deployment is no failure.
	Draining bool
	// Uncounted gives the attempt back too, but not if the outcome becomes unknown: see [Unavailable].
	Uncounted bool
	Delay     time.Duration // the requested delay before redelivery
	Undone    []string
	// Unaddressed is set if an HTTP edge sent the client to another address with the same key: see [Claim].
	Unaddressed string
	// For CauseGivenUp, Claim is the claim that may still be in flight. Expected is the revision that it expects, or ""
	// if it expects no record.
	Claim    *Claim
	Expected string
}

// Suspect records that the owner cannot know whether its effect happened.
type Suspect struct {
	Owner    string
	Reason   string
	Draining bool // see [Release]
	Undone   []string
}

// Take gives a reconciler its own lease on an unknown or abandoned record, before it asks the provider. If the
// operation may run again but no message has come for AttentionAfter, Take puts it on the attention list instead.
type Take struct {
	Token string
	For   time.Duration
	Voids bool // the reconciler makes the provider refuse the keys of older generations
}

// Resolve supplies a missing outcome. It comes from the reconciler that took the record, or from an operator.
type Resolve struct {
	Token    string // of the Take; not needed by an operator
	To       State  // StateCompleted, StateReleased or StateFailed
	Result   *Result
	Reason   string
	Voided   bool   // the provider now refuses the older downstream keys
	Operator string // who, if a person decides
	NewOwner string // replaces the owner token if an operator resolves a released record
}

// Action is what an operator's [Override] does.
type Action uint8

// Actions of an [Override].
const (
	ActionRelease Action = iota + 1 // may run again; with new downstream keys unless an attempt is in doubt
	ActionForget                    // drops the fingerprint: a corrected request may use the key
	ActionDismiss                   // takes a released record off the attention list, or drops unsent messages
	ActionCorrect                   // replaces the result of a completed record; nothing runs or is sent
)

// String gives the action's name as documented.
func (a Action) String() string { return nameOf(a-1, "release", "forget", "dismiss", "correct") }

// Override is an operator's decision that overrules the record. It is audited.
type Override struct {
	Action   Action
	Operator string
	Reason   string
	Resend   string  // who sends the message again
	Result   *Result // the right result, for ActionCorrect
	NewOwner string  // replaces the owner token, so that the old owner's late report is refused
}

// Dispatched records that the messages of a completed operation were sent.
type Dispatched struct {
	Owner string // the token of the run that made the messages
	Epoch int    // the ReplyEpoch of that run
}

func (Claim) event()      {}
func (Renew) event()      {}
func (Begin) event()      {}
func (Complete) event()   {}
func (Fail) event()       {}
func (Release) event()    {}
func (Suspect) event()    {}
func (Take) event()       {}
func (Resolve) event()    {}
func (Override) event()   {}
func (Dispatched) event() {}

// Name implements [Event].
func (Claim) Name() string { return "claim" }

// Name implements [Event].
func (Renew) Name() string { return "renew" }

// Name implements [Event].
func (Begin) Name() string { return "begin" }

// Name implements [Event].
func (Complete) Name() string { return "complete" }

// Name implements [Event].
func (Fail) Name() string { return "fail" }

// Name implements [Event].
func (Release) Name() string { return "release" }

// Name implements [Event].
func (Suspect) Name() string { return "suspect" }

// Name implements [Event].
func (Take) Name() string { return "take" }

// Name implements [Event].
func (Resolve) Name() string { return "resolve" }

// Name implements [Event].
func (Override) Name() string { return "override" }

// Name implements [Event].
func (Dispatched) Name() string { return "dispatched" }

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
	return nameOf(o-1, "claimed", "replay", "failed", "busy", "pending", "exhausted", "mismatch",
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
	// NoteNothingBegun means that a handler in mode RerunUnlessBegun completed without calling Begin.
	NoteNothingBegun
	// NoteForsaken means that no message came to run a released operation again.
	NoteForsaken
)
