package killtest_test

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/internal/testkit/killpoint"
)

// These say what a later delivery, a reconciler or an operator does.
const (
	runsFirst   = "The next delivery runs normally"
	takenOver   = "The next delivery takes over after the lease"
	againPaid   = "The step reruns after the lease, and **takes effect twice**"
	againKnown  = "The step reruns after the lease. The provider recognizes the key"
	notTogether = "Nothing was committed, so the next delivery takes over"
	lookupNo    = "The reconciler does not find the step, so it reruns"
	lookupYes   = "The reconciler finds the step, and the next delivery goes on after it"
	lookupCall  = "The reconciler finds the payment, and completes the operation"
	noLookup    = "The reconciler lets the step rerun. The provider recognizes the key"
	operatorNo  = "An operator finds no effect, so the handler reruns"
	operatorYes = "An operator finds the step, and the next delivery goes on after it"
	tooOld      = "The key is too old for a blind retry. "
	voidedNo    = "The reconciler voids the unused key. The step reruns with a new one"
	voidedYes   = "The reconciler voids the key, and finds the step. The next delivery goes on after it"
	replayed    = "The next delivery replays the result"
	sendsFirst  = "The next delivery sends the message and replays the result"
	sendsAgain  = "The next delivery resends the message with the same id"
	nothing     = "Nothing is left to do"
	failedYes   = "The next delivery is dead-lettered with the stored cause"
	declinedNo  = "The reconciler voids the key. The provider declines the rerun"
	doubtful    = "An earlier request may still pay, so the declined rerun goes to an operator"
	tooLateOnce = "The reconciler asks too early, and the step reruns. The provider recognizes the late request"
	tooLatePaid = "The reconciler asks too early, and the step reruns. Both requests pay: " +
		"raise the maximum latency"
	tooLateVoid    = "The reconciler voids the key, and the step reruns. The provider rejects the late request"
	lookupTwice    = "Another reconciler asks after the lease, with the same result"
	resolutionKept = "The next delivery finds the resolution in the record"
)

// table lists all rows.
func table() []row {
	var all []row
	for _, w := range workers() {
		for _, k := range w.kills() {
			all = append(all, w.expected(k))
		}
		if w.hasLookups() {
			all = append(all, w.reconciler(kill{killpoint.BeforeEffect, w.steps})...)
			for step := 1; step <= w.steps; step++ {
				all = append(all, w.reconciler(kill{killpoint.AfterEffect, step})...)
			}
		}
		if w.hasLookups() || w.recovery == atMostOnce {
			all = append(all, w.declined()...)
			all = append(all, w.faults()...)
		}
	}
	return all
}

// expected is what the guarantees say, point by point.
func (w worker) expected(k kill) row {
	r := row{worker: w, kill: k, holds: w.steps / 2, effect: 1, runs: 1, end: completed}
	if w.sends {
		r.sent = 1
	}
	switch p := k.point; {
	case p == killpoint.BeforeClaim:
		r.how = runsFirst
	case p == killpoint.BeforeCompletion && w.kind == "":
		r.runs, r.how = 2, notTogether
	case p <= killpoint.BeforeCompletion:
		r.interrupted(w.interrupts(k))
	case p == killpoint.AfterOutboxSend:
		r.sent, r.how = 2, sendsAgain
	case p < killpoint.AfterOutboxSend && w.sends:
		r.how = sendsFirst
	case p == killpoint.AfterAck:
		r.how = nothing
	default:
		r.how = replayed
	}
	return r
}

// interrupted fills in the recovery from a kill between the claim and the outcome.
func (r *row) interrupted(step int, done bool) {
	r.runs = 2
	switch {
	case r.recovery == atMostOnce:
		r.resolutions = 1
		r.resolved(done, operatorYes, operatorNo)
	case r.kind == fakebank.ForgetsKeys && (step > 0 || !r.recordsFirstStep()):
		r.resolutions = 1
		r.resolved(done, tooOld+operatorYes, tooOld+operatorNo)
	case step == 0, r.reruns() && !done:
		r.how = takenOver
	case r.reruns() && r.kind != fakebank.IgnoresKeys:
		r.how = againKnown
	case r.reruns() && step < r.steps:
		r.holds, r.how = 2, againPaid
	case r.reruns():
		r.effect, r.how = 2, againPaid
	case r.recovery == mixed && step == 1:
		r.how = noLookup
	case r.name == call:
		r.resolved(done, lookupCall, lookupNo)
	case r.recovery == void:
		r.voids = 1
		r.resolved(done, voidedYes, voidedNo)
	default:
		r.resolved(done, lookupYes, lookupNo)
	}
}

// resolved fills in a resolution for the interrupted step. An attempt whose step is found does not count.
func (r *row) resolved(found bool, yes, no string) {
	r.how = no
	if found {
		r.runs = 1
		r.how = yes
	}
}

// reconciler returns the rows in which a reconciler is killed too, after the worker.
func (w worker) reconciler(first kill) []row {
	var rows []row
	for p := killpoint.BeforeLookup; p <= killpoint.AfterResolution; p++ {
		r := w.expected(first)
		r.then, r.how = kill{point: p}, resolutionKept
		if p != killpoint.AfterResolution {
			r.how = lookupTwice
		}
		rows = append(rows, r)
	}
	return rows
}

// declined returns the rows of a payment that the provider declines.
func (w worker) declined() []row {
	after := row{
		worker: w, kill: kill{point: killpoint.AfterCompletion}, declines: true,
		holds: w.steps / 2, runs: 1, end: failed, how: failedYes,
	}
	if w.steps == 2 { // The hold stays, so the operation has not failed. Its attempts are reset for a redrive.
		after.runs, after.end = 0, partial
	}
	before := after
	before.point = killpoint.BeforeCompletion
	if w.recovery == void {
		before.runs, before.voids, before.how = 2*after.runs, 1, declinedNo
	} else {
		before.runs, before.end, before.how = 2, undecided, doubtful
	}
	if w.recovery == atMostOnce {
		before.resolutions = 1
	}
	return []row{before, after}
}

// faults returns the rows of a provider that does not respond in time.
func (w worker) faults() []row {
	var rows []row
	for _, f := range []fault{timeout, late, tooLate} {
		r := w.expected(kill{killpoint.AfterEffect, w.steps})
		r.kill, r.fault = kill{}, f
		switch {
		case f != tooLate:
		case !w.hasLookups():
			continue // The operator waits for late requests.
		case w.kind == fakebank.VoidsKeys:
			r.runs, r.how = 2, tooLateVoid
		case w.kind == fakebank.IgnoresKeys:
			r.runs, r.effect, r.how = 2, 2, tooLatePaid
		default:
			r.runs, r.how = 2, tooLateOnce
		}
		rows = append(rows, r)
	}
	return rows
}

// A row says where a worker is killed, and what is there when another worker has done the rest.
type row struct {
	worker
	kill            // zero if the provider has a fault
	then     kill   // where the next process is killed while it reconciles; zero: nowhere
	declines bool   // the provider declines the last step; points 7 and 8 are then around the write of that outcome
	fault    fault  // of the provider in the last step; 0: none
	how      string // for the document

	holds       int // effects of the first of two steps
	effect      int // effects of the last step, or entries in the application's table
	runs        int // attempts of the record
	voids       int // generation of the record: how often its keys were voided
	sent        int // outbox messages, repeats with the same id included
	resolutions int // how often an operator resolves it
	end         ending
}

// A fault is a way in which the provider does not respond in time.
type fault int

const (
	timeout fault = iota + 1 // it has paid, and the response comes when the client has given up
	late                     // the request comes when the client has given up, and within the maximum latency
	tooLate                  // the request comes after the reconciler has asked
)

// String is how the row is named.
func (f fault) String() string { return [...]string{"none", "timeout", "late", "too-late"}[f] }

// word is what makes the provider fail so.
func (f fault) word() string { return [...]string{"", "-timeout", "-late", "-late"}[f] }

// hold is how long the provider holds a request or a response back.
func (f fault) hold() time.Duration {
	if f == tooLate {
		return 20 * time.Second
	}
	return fakebank.DefaultHold
}

// ending is what becomes of the operation.
type ending string

const (
	completed ending = "completed"
	failed    ending = "failed"  // and its message is a dead letter
	undecided ending = "unknown" // and on the operators' list, its message a dead letter
	partial   ending = "partial" // the same, but the record is retryable
)

// env is the value of [killpoint.Env] for a kill.
func (r row) env(k kill) string {
	n := max(k.step, 1)
	if k.point == killpoint.BeforeStepStart && !r.recordsFirstStep() {
		n-- // The first step has no write of its own.
	}
	return k.point.String() + ":" + strconv.Itoa(n)
}

// at names the first kill.
func (r row) at() string {
	if r.steps < 2 || r.step == 0 {
		return r.point.String()
	}
	return r.point.String() + "-" + strconv.Itoa(r.step)
}

// String names the row's test.
func (r row) String() string {
	name := fmt.Sprintf("%s/%s/%s/%d/", r.name, r.recovery, cmp.Or(r.kind, "transaction"), r.steps)
	switch {
	case r.fault != 0:
		return name + r.fault.String()
	case r.then.point != 0:
		return name + r.at() + "-then-" + r.then.point.String()
	case r.declines:
		name += "declined-"
	}
	return name + r.at()
}

// A worker is one handler with one recovery and one kind of provider.
type worker struct {
	name     string // of the operation, which chooses the subject's handler
	recovery recovery
	kind     fakebank.KeyBehavior // "": its effect is a write in the completion's transaction
	steps    int
	sends    bool // an outbox message
}

// Names of operations.
const (
	subject = "subject"
	call    = "pay" // Its handler is a consumer.Call, so its step has this name too.
)

// A recovery is a value of the subject's flag -recovery.
type recovery string

const (
	atLeastOnce recovery = "AtLeastOnce"
	atMostOnce  recovery = "AtMostOnce"
	sameKey     recovery = "SameKey"
	lookup      recovery = "Lookup"
	mixed       recovery = "Mixed" // Lookup, with reconcile.SameKey for the hold
	void        recovery = "Void"
)

func workers() []worker {
	return []worker{
		{call, lookup, fakebank.IgnoresKeys, 1, false},
		{call, sameKey, fakebank.HonorsKeys, 1, false},
		{call, sameKey, fakebank.ForgetsKeys, 1, false},

		{subject, atLeastOnce, fakebank.IgnoresKeys, 1, false},
		{subject, sameKey, fakebank.HonorsKeys, 1, true},
		{subject, sameKey, fakebank.ForgetsKeys, 1, false},
		{subject, atMostOnce, fakebank.IgnoresKeys, 1, true},
		{subject, lookup, fakebank.IgnoresKeys, 1, true},
		{"refund", lookup, fakebank.HonorsKeys, 1, false},
		{subject, void, fakebank.VoidsKeys, 1, true},
		{"ledger", atLeastOnce, "", 0, false},

		{subject, atLeastOnce, fakebank.IgnoresKeys, 2, false},
		{subject, sameKey, fakebank.HonorsKeys, 2, true},
		{subject, sameKey, fakebank.ForgetsKeys, 2, false},
		{subject, atMostOnce, fakebank.IgnoresKeys, 2, true},
		{subject, lookup, fakebank.IgnoresKeys, 2, true},
		{subject, mixed, fakebank.HonorsKeys, 2, false},
		{subject, void, fakebank.VoidsKeys, 2, true},
	}
}

// reruns reports whether an interrupted step runs again without a resolution.
func (w worker) reruns() bool { return w.recovery == atLeastOnce || w.recovery == sameKey }

// recordsFirstStep reports whether the first step gets a write of its own.
// The claim of a Call names or starts its step.
func (w worker) recordsFirstStep() bool { return w.recovery != atLeastOnce && w.name != call }

// hasLookups reports whether a reconciler asks about every step.
func (w worker) hasLookups() bool {
	return w.recovery == lookup || w.recovery == void
}

// A kill is a point, and for the points of a step, the step's number.
type kill struct {
	point killpoint.Point
	step  int
}

// kills lists where the worker is killed. Before its first effect and after its outcome, a worker with two steps does
// the same as a worker with one, so those points are left out.
func (w worker) kills() []kill {
	if w.steps == 2 {
		return []kill{
			{killpoint.AfterEffect, 1},
			{killpoint.BeforeStepStart, 2},
			{killpoint.BeforeEffect, 2},
			{killpoint.AfterEffect, 2},
			{killpoint.BeforeCompletion, 0},
		}
	}
	var all []kill
	for p := killpoint.BeforeClaim; p <= killpoint.AfterAck; p++ {
		switch {
		case p == killpoint.BeforeStepStart && !w.recordsFirstStep():
		case p == killpoint.BeforeHandler && w.name == call: // A Call has no code before its step.
		case (p < killpoint.AfterClaim || p > killpoint.BeforeCompletion) && w.name == call && w.reruns():
			// Without an open claim the recovery plays no part, and the Call under Lookup is killed there.
		case p >= killpoint.BeforeStepStart && p <= killpoint.AfterEffect:
			if w.steps > 0 {
				all = append(all, kill{p, 1})
			}
		case w.sends || p != killpoint.BeforeOutboxSend && p != killpoint.AfterOutboxSend:
			all = append(all, kill{p, 0})
		}
	}
	return all
}

// interrupts returns the step whose end the record does not know after the kill, or 0. done says if it took effect.
func (w worker) interrupts(k kill) (step int, done bool) {
	switch k.point {
	case killpoint.AfterClaim:
		if w.name == call && w.hasLookups() { // The claim has marked the step.
			return 1, false
		}
	case killpoint.BeforeStepStart: // The write that starts a step also saves the end of the step before.
		return k.step - 1, k.step > 1
	case killpoint.BeforeEffect:
		return k.step, false
	case killpoint.AfterEffect:
		return k.step, true
	case killpoint.BeforeCompletion:
		return w.steps, w.steps > 0
	}
	return 0, false
}
