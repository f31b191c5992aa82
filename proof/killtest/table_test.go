package killtest_test

import (
	"github.com/claimonce/claimonce/internal/testkit/killpoint"
	"github.com/claimonce/claimonce/internal/testkit/psp"
)

// These say what a later delivery, a reconciler or a person does.
const (
	runsFirst   = "The next delivery runs normally"
	takenOver   = "The next delivery takes over after the lease"
	againPaid   = "The step reruns after the lease, and **takes effect twice**"
	againKnown  = "The step reruns after the lease. The provider recognises the key"
	notTogether = "Nothing was committed, so the next delivery takes over"
	askedNo     = "The reconciler does not find the step, so it reruns"
	askedYes    = "The reconciler finds the step, and the next delivery goes on after it"
	askedCall   = "The reconciler finds the payment, and completes the operation"
	askedNobody = "The reconciler lets the step rerun. The provider recognises the key"
	personNo    = "A person finds no effect, so the handler reruns"
	personYes   = "A person finds the step, and the next delivery goes on after it"
	tooOld      = "The key is too old for a blind retry. "
	voidedNo    = "The reconciler voids the unused key. The step reruns with a new one"
	voidedYes   = "The reconciler voids the key, and finds the step. The next delivery goes on after it"
	replayed    = "The next delivery replays the result"
	sendsFirst  = "The next delivery sends the message and replays the result"
	sendsAgain  = "The next delivery resends the message with the same id"
	nothing     = "Nothing is left to do"
	failedYes   = "The next delivery is dead-lettered with the stored cause"
	declinedNo  = "The reconciler voids the key. The provider declines the rerun"
	doubtful    = "An earlier request may still pay, so the declined rerun goes to a person"
	tooLateOnce = "The reconciler asks too early, and the step reruns. The provider recognises the late request"
	tooLatePaid = "The reconciler asks too early, and the step reruns. **Both requests pay**: raise the maximum latency"
	tooLateVoid = "The reconciler voids the key, and the step reruns. The provider refuses the late request"
	askedTwice  = "Another reconciler asks after the lease, with the same result"
	answerKept  = "The next delivery finds the answer in the record"
)

// table lists all rows.
func table() []row {
	var all []row
	for _, w := range workers() {
		for _, k := range w.kills() {
			all = append(all, w.expected(k))
		}
		if w.asks() {
			all = append(all, w.reconciler(kill{killpoint.BeforeEffect, w.steps})...)
			for step := 1; step <= w.steps; step++ {
				all = append(all, w.reconciler(kill{killpoint.EffectUnseen, step})...)
			}
		}
		if w.asks() || w.recovery == atMostOnce {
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
	case p == killpoint.OutgoingUnseen:
		r.sent, r.how = 2, sendsAgain
	case p < killpoint.OutgoingUnseen && w.sends:
		r.how = sendsFirst
	case p == killpoint.AckUnseen:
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
		r.answers = 1
		r.answered(done, personYes, personNo)
	case r.kind == psp.Forgets && (step > 0 || !r.marksFirst()):
		r.answers = 1
		r.answered(done, tooOld+personYes, tooOld+personNo)
	case step == 0, r.reruns() && !done:
		r.how = takenOver
	case r.reruns() && r.kind != psp.Plain:
		r.how = againKnown
	case r.reruns() && step < r.steps:
		r.holds, r.how = 2, againPaid
	case r.reruns():
		r.effect, r.how = 2, againPaid
	case r.recovery == mixed && step == 1:
		r.how = askedNobody
	case r.name == call:
		r.answered(done, askedCall, askedNo)
	case r.recovery == void:
		r.voids = 1
		r.answered(done, voidedYes, voidedNo)
	default:
		r.answered(done, askedYes, askedNo)
	}
}

// answered fills in an answer for the interrupted step. An attempt whose step is found does not count.
func (r *row) answered(found bool, yes, no string) {
	if r.how = no; found {
		r.runs, r.how = 1, yes
	}
}

// reconciler returns the rows in which a reconciler is killed too, after the worker.
func (w worker) reconciler(first kill) []row {
	var rows []row
	for p := killpoint.BeforeQuestion; p <= killpoint.SettlementUnseen; p++ {
		r := w.expected(first)
		r.then, r.how = kill{point: p}, answerKept
		if p != killpoint.SettlementUnseen {
			r.how = askedTwice
		}
		rows = append(rows, r)
	}
	return rows
}

// declined returns the rows of a payment that the provider refuses.
func (w worker) declined() []row {
	after := row{
		worker: w, kill: kill{point: killpoint.CompletionUnseen}, declines: true,
		holds: w.steps / 2, runs: 1, end: failed, how: failedYes,
	}
	if w.steps == 2 { // The hold stays, so the operation has not failed. Its attempts are reset for a redrive.
		after.runs, after.end = 0, halfDone
	}
	before := after
	before.point = killpoint.BeforeCompletion
	if w.recovery == void {
		before.runs, before.voids, before.how = 2*after.runs, 1, declinedNo
	} else {
		before.runs, before.end, before.how = 2, undecided, doubtful
	}
	if w.recovery == atMostOnce {
		before.answers = 1
	}
	return []row{before, after}
}

// faults returns the rows of a provider that does not answer in time.
func (w worker) faults() []row {
	var rows []row
	for _, f := range []fault{timeout, late, tooLate} {
		r := w.expected(kill{killpoint.EffectUnseen, w.steps})
		r.kill, r.fault = kill{}, f
		switch {
		case f != tooLate:
		case !w.asks():
			continue // The person waits for late requests.
		case w.kind == psp.Voids:
			r.runs, r.how = 2, tooLateVoid
		case w.kind == psp.Plain:
			r.runs, r.effect, r.how = 2, 2, tooLatePaid
		default:
			r.runs, r.how = 2, tooLateOnce
		}
		rows = append(rows, r)
	}
	return rows
}
