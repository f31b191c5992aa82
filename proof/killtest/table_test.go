package killtest_test

import (
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/killpoint"
	"github.com/claimonce/claimonce/internal/testkit/psp"
)

// A worker is one example in one mode with one kind of provider.
type worker struct {
	name    string // of the example
	mode    dedupe.Mode
	kind    psp.Kind // "": its effect is a write in the completion's transaction
	forgets bool     // the worker knows how long the provider recognises a key, and it is over before the next run
	sends   bool     // an outgoing message
}

func (w worker) provider() string {
	switch w.kind {
	case "":
		return "none, the effect is in the completion's transaction"
	case psp.Voids:
		return "voids, and so does the reconciler"
	case psp.Forgets:
		return "forgets, `DownstreamMemory` says when; reconciler looks up"
	}
	return string(w.kind) + ", reconciler looks up"
}

// A row is one line of the table: where a worker is killed, and what is there when another has done the rest.
type row struct {
	worker
	first  killpoint.Point // killed here before, 0: not
	point  killpoint.Point
	effect int // charges at the provider, or entries in the application's table
	runs   int // attempts of the record
	voids  int // generation of the record: how often its keys were voided
	sent   int // outgoing messages, repeats with the same id included
	end    ending
	// declines: the provider declines the payment. Points 7 and 8 are then around the write of the failure.
	declines bool
	fault    fault  // of the provider, and nobody is killed; 0: none
	how      string // for people
}

// fault is what a provider does that does not answer in time.
type fault int

const (
	timeout fault = iota + 1 // it has paid, and the answer comes when the client has given up
	late                     // the request comes when the client has given up, and within ProviderTimeout
	tooLate                  // it comes when the reconciler has asked: later than the settle time allows for
)

// String is how the row is named, and what the page says.
func (f fault) String() string { return [...]string{"none", "timeout", "late", "too-late"}[f] }

// word is what makes the provider fail so.
func (f fault) word() string { return [...]string{"", "-timeout", "-late", "-late"}[f] }

// hold is for how long the provider holds back: that it is longer than anything takes here is all that the last one
// needs.
func (f fault) hold() time.Duration {
	if f == tooLate {
		return 20 * time.Second
	}
	return psp.DefaultHold
}

// ending is what becomes of the operation.
type ending string

const (
	completed ending = "completed"
	failed    ending = "failed"  // and its message is a dead letter
	undecided ending = "unknown" // and on the operators' list, its message a dead letter
)

// What a later delivery, or a reconciler, does.
const (
	runsFirst   = "The next delivery runs normally"
	takenOver   = "The next delivery takes over after the lease"
	againPaid   = "The handler reruns after the lease, and **pays twice**"
	againNoted  = "The handler reruns after the lease, and finds the application's own row"
	againKnown  = "The handler reruns after the lease. The provider recognises the key"
	notTogether = "Nothing was committed, so the next delivery takes over"
	askedNo     = "The reconciler finds no payment, so the handler reruns"
	askedYes    = "The reconciler finds the payment"
	remembers   = "The key is too old for a blind retry. The reconciler finds the payment"
	remembersNo = "The key is too old for a blind retry. The reconciler finds no payment, so the handler reruns"
	voidedNo    = "The reconciler voids the unpaid key. The handler reruns with a new one"
	voidedYes   = "The reconciler voids the key, and learns that it was paid"
	replayed    = "The next delivery replays the result"
	sendsFirst  = "The next delivery sends the message and replays the result"
	sendsAgain  = "The next delivery resends the message with the same id"
	nothing     = "Nothing is left to do"
	failedYes   = "The next delivery is dead-lettered with the stored cause"
	declinedNo  = "The reconciler voids the key. The provider declines the rerun"
	doubtful    = "A lookup cannot rule out a late payment, so the declined rerun goes to a person"
	tooLateOnce = "The reconciler asks too early, and the handler reruns. The provider recognises the late request"
	tooLatePaid = "The reconciler asks too early, and the handler reruns. **Both requests pay**: raise `AskAfter`"
	tooLateVoid = "The reconciler voids the key, and the handler reruns. The provider refuses the late request"
	askedTwice  = "Another reconciler asks after the lease, with the same result"
)

// table lists all rows.
func table() []row {
	var all []row
	for _, w := range workers() {
		for _, p := range killpoint.All() {
			if r, ok := expected(w, p); ok {
				all = append(all, r)
			}
		}
		if w.asks(killpoint.EffectUnseen) {
			all = append(all, w.reconciler(killpoint.BeforeEffect)...)
			all = append(all, w.reconciler(killpoint.EffectUnseen)...)
			all = append(all, w.declined()...)
			all = append(all, w.faults()...)
		}
	}
	return all
}

func workers() []worker {
	return []worker{
		{name: "refund", mode: dedupe.Rerun, kind: psp.Plain},
		{name: "refund", mode: dedupe.Rerun, kind: psp.Recognises},
		{name: "refund", mode: dedupe.Rerun, kind: psp.Forgets, forgets: true},
		{name: "refund", mode: dedupe.RerunUnlessBegun, kind: psp.Plain},
		{name: "refund", mode: dedupe.RerunUnlessBegun, kind: psp.Recognises},
		{name: "refund", mode: dedupe.RerunUnlessBegun, kind: psp.Forgets, forgets: true},
		{name: "refund", mode: dedupe.Reconcile, kind: psp.Plain},
		{name: "refund", mode: dedupe.Reconcile, kind: psp.Recognises},
		{name: "refund", mode: dedupe.Reconcile, kind: psp.Forgets, forgets: true},
		{name: "payout", mode: dedupe.Rerun, kind: psp.Voids, sends: true},
		{name: "payout", mode: dedupe.RerunUnlessBegun, kind: psp.Voids, sends: true},
		{name: "payout", mode: dedupe.Reconcile, kind: psp.Voids, sends: true},
		{name: "ledger", mode: dedupe.Rerun},
	}
}

// asks: a reconciler settles what was killed there.
func (w worker) asks(p killpoint.Point) bool {
	switch w.mode {
	case dedupe.RerunUnlessBegun:
		return p >= killpoint.BeforeEffect // its mark is written
	case dedupe.Reconcile:
		return true
	case dedupe.Rerun:
		return w.forgets
	}
	return false
}

// reached: a worker without effect at a provider, mark or message does not come by some points.
func (w worker) reached(p killpoint.Point) bool {
	switch p {
	case killpoint.BeforeMark:
		return w.mode != dedupe.Rerun
	case killpoint.BeforeEffect, killpoint.EffectUnseen:
		return w.kind != ""
	case killpoint.BeforeOutgoing, killpoint.OutgoingUnseen:
		return w.sends
	case killpoint.BeforeQuestion, killpoint.BeforeSettlement:
		return false // not of this flow: see reconciler
	}
	return true
}

// expected is what the guarantees say, point by point.
func expected(w worker, p killpoint.Point) (row, bool) {
	r := row{worker: w, point: p, effect: 1, runs: 1, end: completed}
	if w.sends {
		r.sent = 1
	}
	switch {
	case p == killpoint.BeforeClaim:
		r.how = runsFirst
	case p < killpoint.EffectUnseen || w.kind == "" && p == killpoint.BeforeCompletion:
		r.runs = 2
		r.how = takenOver
		if w.asks(p) {
			r = w.asked(r, false)
		}
	case p <= killpoint.BeforeCompletion && w.asks(p):
		r = w.asked(r, true)
	case p == killpoint.BeforeCompletion:
		r.runs, r.how = 2, againNoted
	case p == killpoint.EffectUnseen:
		r.runs, r.how = 2, againKnown
		if w.kind == psp.Plain {
			r.effect, r.how = 2, againPaid
		}
	case p == killpoint.OutgoingUnseen:
		r.sent, r.how = 2, sendsAgain
	case p < killpoint.OutgoingUnseen && w.sends:
		r.how = sendsFirst
	case p == killpoint.AckUnseen:
		r.how = nothing
	default:
		r.how = replayed
	}
	if w.kind == "" && p == killpoint.BeforeCompletion {
		r.how = notTogether
	}
	return r, w.reached(p)
}

// asked is a row that a reconciler settles.
func (w worker) asked(r row, paid bool) row {
	switch {
	case w.kind == psp.Voids:
		r.how, r.voids = map[bool]string{true: voidedYes, false: voidedNo}[paid], 1
	case w.forgets && w.mode == dedupe.Rerun:
		r.how = map[bool]string{true: remembers, false: remembersNo}[paid]
	default:
		r.how = map[bool]string{true: askedYes, false: askedNo}[paid]
	}
	return r
}

// reconciler are the rows of one that is killed itself, after its worker was.
func (w worker) reconciler(first killpoint.Point) []row {
	var rows []row
	for _, p := range []killpoint.Point{killpoint.BeforeQuestion, killpoint.BeforeSettlement} {
		r, _ := expected(w, first)
		r.first, r.point, r.how = first, p, askedTwice
		if r.voids > 0 {
			r.voids = 2
		}
		rows = append(rows, r)
	}
	return rows
}

// declined are rows of a payment that the provider refuses.
func (w worker) declined() []row {
	if w.mode == dedupe.Rerun {
		return nil // as for the other workers, but nobody asks
	}
	before := row{worker: w, declines: true, point: killpoint.BeforeCompletion, runs: 2, end: failed, how: declinedNo}
	if w.kind == psp.Voids {
		before.voids = 1
	} else {
		before.end, before.how = undecided, doubtful
	}
	return []row{
		before, {worker: w, declines: true, point: killpoint.CompletionUnseen, runs: 1, end: failed, how: failedYes},
	}
}

// faults are rows of a provider that does not answer in time.
func (w worker) faults() []row {
	if w.mode == dedupe.Rerun || w.forgets {
		return nil // what follows is that of a kill at effect-unseen
	}
	var rows []row
	for _, f := range []fault{timeout, late, tooLate} {
		r, _ := expected(w, killpoint.EffectUnseen)
		r.point, r.fault = 0, f
		if f == tooLate {
			r.runs, r.how = 2, tooLateOnce
		}
		switch {
		case f == tooLate && w.kind == psp.Voids:
			r.how = tooLateVoid
		case f == tooLate && w.kind == psp.Plain:
			r.effect, r.how = 2, tooLatePaid
		}
		rows = append(rows, r)
	}
	return rows
}

// where is the row's event, for people.
func (r row) where() string {
	switch {
	case r.fault == timeout:
		return "nowhere: the payment is made, and its answer comes after the client's time-out"
	case r.fault == late:
		return "nowhere: the request arrives and pays after the client's time-out, within `ProviderTimeout`"
	case r.fault == tooLate:
		return "nowhere: the request arrives after the reconciler has asked"
	case r.first != 0:
		return fmt.Sprintf("%v, after a kill at %v", r.point, r.first)
	case r.declines:
		return r.point.String() + ", the payment declined"
	}
	return r.point.String()
}

// String names the row's test.
func (r row) String() string {
	kind := string(r.kind)
	if kind == "" {
		kind = "transaction"
	}
	name := r.name + "/" + r.mode.String() + "/" + kind + "/"
	if r.first != 0 {
		name += r.first.String() + "-then-"
	}
	if r.declines {
		name += "declined-"
	}
	if r.fault != 0 {
		return name + r.fault.String()
	}
	return name + r.point.String()
}
