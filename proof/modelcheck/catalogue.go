package modelcheck

import (
	"math"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A Step is [rules.Rules.Step], or a faulty variant that the search must catch.
type Step func(r rules.Rules, rec store.Record, ev rules.Event, now time.Time) rules.Decision

// A catalogue numbers the shapes of records and caches Step's decisions about them. Step is pure, so one call per case
// is enough. That makes millions of states cheap.
//
// shapes, decisions, laters and strandings are indexed by a shape's number, and grow together. Number 0 is the absent
// record. No entry changes once it is known.
type catalogue struct {
	step   Step
	rules  rules.Rules
	claim  rules.Claim // of every worker
	events [progresses][verbs]rules.Event

	ids        map[shape]uint16
	shapes     []shape
	decisions  [][progresses][]decision
	laters     [][spans]uint16
	strandings []stranding
}

// A decision is what an event does to a shape.
type decision struct {
	known   bool
	write   bool
	newKeys bool // the write changes the keys of all steps
	outcome outcome.Outcome
	owner   ownership
	next    uint16
	broken  Promise
}

// An ownership says who owns the record after a write.
type ownership uint8

const (
	unchanged ownership = iota
	callers
	nobodys
)

const nobody = "nobody" // the token that an operator's decision leaves

// A skew is how far the caller's clock is ahead.
type skew uint8

const (
	right  skew = iota
	fast        // by the margin
	farOff      // by far more
	skews
)

func (s skew) ahead() time.Duration { return [skews]time.Duration{0, margin, 4 * tick}[s] }

func newCatalogue(step Step, r rules.Rules, claim rules.Claim) *catalogue {
	claim.Owner = mine
	claim.Fingerprint = request
	claim.Source = queue
	b := &catalogue{step: step, rules: r, claim: claim, ids: map[shape]uint16{}}
	b.number(shape{}.normalized())
	return b
}

// absent is the id of the missing record.
const absent = 0

func (b *catalogue) number(s shape) uint16 {
	if b.rules.DownstreamMemory == 0 {
		s.firstAttempt = unset // no rule looks at it
		s = s.normalized()
	}
	id, ok := b.ids[s]
	if !ok {
		if len(b.shapes) > math.MaxUint16 {
			panic("modelcheck: too many shapes of records; bound what counts up")
		}
		id = uint16(len(b.shapes)) //nolint:gosec // see above
		b.ids[s] = id
		b.shapes = append(b.shapes, s)
		b.decisions = append(b.decisions, [progresses][]decision{})
		b.laters = append(b.laters, [spans]uint16{})
		b.strandings = append(b.strandings, unexamined)
	}
	return id
}

// decide returns Step's decision. owns says whether the caller owns the record.
func (b *catalogue) decide(id uint16, v verb, owns bool, s skew) decision {
	return b.decideAt(progress{}, id, v, owns, s)
}

// decideAt is decide for a worker that has come so far with its steps.
func (b *catalogue) decideAt(p progress, id uint16, v verb, owns bool, s skew) decision {
	page := b.decisions[id][p.code()]
	if page == nil {
		page = make([]decision, int(verbs)*int(skews)*2)
		b.decisions[id][p.code()] = page
	}
	at := (int(v)*int(skews) + int(s)) * 2
	if owns {
		at++
	}
	if !page[at].known {
		page[at] = b.evaluate(id, input{v, p, b.event(v, p), owns, s})
	}
	return page[at]
}

// An input is an event, with the facts about its caller that the promises need.
type input struct {
	verb     verb
	progress progress
	event    rules.Event
	owns     bool
	clock    skew
}

func (b *catalogue) evaluate(id uint16, o input) decision {
	owner := theirs
	if o.owns {
		owner = mine
	}
	rec := b.shapes[id].record(owner)
	d := b.step(b.rules, rec, o.event, now().Add(o.clock.ahead()))
	a := decision{known: true, write: d.Write, outcome: d.Outcome, next: id, broken: b.brokenBy(rec, o, d)}
	if !d.Write {
		return a
	}
	a.next = b.number(shapeOf(*d.Next))
	a.newKeys = d.Next.Downstream.KeyEpoch > rec.Downstream.KeyEpoch
	switch {
	case d.Next.Lease.Owner == nobody:
		a.owner = nobodys
	case d.Next.Lease.Owner == mine && !o.owns:
		a.owner = callers
	}
	return a
}

// A span is how much time passes at once.
type span uint8

const (
	aTick span = iota
	aDay
	aWindow
	spans
)

func (s span) length() time.Duration { return [spans]time.Duration{tick, day, window}[s] }

func (b *catalogue) later(id uint16, s span) uint16 {
	if id == absent {
		return id
	}
	if b.laters[id][s] == 0 {
		next := b.number(b.shapes[id].later(s.length()))
		b.laters[id][s] = next
	}
	return b.laters[id][s]
}

// mayAsk reports whether a reconciler with clock s may ask the provider about the record.
func (b *catalogue) mayAsk(id uint16, s skew) bool {
	return !now().Add(s.ahead()).Before(b.shapes[id].record(theirs).AskFrom(askAfter))
}

// A verb is one variant of an event.
type verb uint8

const (
	nothing verb = iota
	claim
	renew
	begin
	beginRenamed
	complete
	fail
	plainError
	drained
	notCommitted
	lastPlainError   // the handler gives up
	lastNotCommitted // the same
	lastDecline      // the same
	neverStarted
	suspect
	withdraw       // gives up an unanswered claim that expected no record
	withdrawKnown  // the same, if it expected the record as it is
	withdrawBefore // the same, if it expected the record as it was before
	endOfOwnerVerbs
	take
	takeVoids
	resolveCompleted
	resolveHappened
	resolveRetryable
	resolveFailed
	voidRetryable
	operatorCompleted
	operatorHappened
	operatorRetryable
	operatorTerminated
	operatorFailed // The rules must refuse it.
	overrideAllowRetry
	verbs
)

func (v verb) String() string {
	return [verbs]string{
		"nothing", "claim", "renew", "begin", "begin (renamed)", "complete", "fail (Permanent)",
		"release (plain error)", "release (plain error while stopping)",
		"release (NotCommitted)", "release (GiveUp of a plain error)", "release (GiveUp of NotCommitted)",
		"fail (GiveUp of Permanent)", "release (never started)", "suspect (Unknown)", "release (claim withdrawn)",
		"release (claim withdrawn)", "release (claim withdrawn)", "",
		"take", "take (voids)", "resolve: completed", "resolve: the step happened",
		"resolve: retryable", "resolve: failed",
		"resolve after a void: retryable",
		"operator: completed", "operator: the step happened",
		"operator: retryable", "operator: terminated", "operator: failed", "operator's allow-retry",
	}[v]
}

// byPeople says whether a person decides.
func (v verb) byPeople() bool { return v >= operatorCompleted }

func (b *catalogue) event(v verb, p progress) rules.Event {
	all := &b.events[p.code()]
	if all[claim] == nil {
		*all = b.eventsAt(p)
	}
	return all[v]
}

// eventsAt returns each verb's event. The caller always has the same token; the record decides whether it is the owner.
func (b *catalogue) eventsAt(p progress) [verbs]rules.Event {
	c := b.claim
	// Under SameKey, only a person answers. The model's reconciler does so too, with the same truthful answers.
	keyed := b.rules.DownstreamMemory > 0
	ends := p.ends()
	release := func(cause rules.Cause) rules.Release { return rules.Release{Owner: mine, Cause: cause, Ends: ends} }
	final := func(cause rules.Cause) rules.Release {
		return rules.Release{Owner: mine, Cause: cause, Ends: ends, GivesUp: true}
	}
	withdrawn := func(expected string) rules.Release {
		return rules.Release{Owner: mine, Cause: rules.CauseWithdrawn, Claim: &c, Expected: expected}
	}
	resolve := func(to store.State, voided bool) rules.Resolve {
		return rules.Resolve{Token: theirs, To: to, Voided: voided}
	}
	operator := func(to store.State) rules.Resolve {
		return rules.Resolve{To: to, Operator: "ann", NewOwner: nobody}
	}
	happened := func(e rules.Resolve) rules.Resolve {
		e.Happened = true
		e.ID = text
		return e
	}
	return [verbs]rules.Event{
		claim: c, renew: rules.Renew{Owner: mine, Ends: ends},
		begin:            rules.Begin{Owner: mine, Step: p.step.String(), Ends: ends, Seen: stepNames()[:p.step]},
		beginRenamed:     rules.Begin{Owner: mine, Step: renamed.String(), Seen: stepNames()[:p.step]},
		complete:         rules.Complete{Owner: mine, Result: &store.Result{Status: 200}},
		fail:             rules.Fail{Owner: mine, Ends: ends},
		resolveHappened:  happened(resolve(store.StateRetryable, false)),
		operatorHappened: happened(operator(store.StateRetryable)),
		plainError:       release(rules.CausePlainError),
		drained:          rules.Release{Owner: mine, Cause: rules.CausePlainError, Draining: true, Ends: ends},
		notCommitted:     release(rules.CauseNotCommitted), neverStarted: release(rules.CauseNeverStarted),
		lastPlainError: final(rules.CausePlainError), lastNotCommitted: final(rules.CauseNotCommitted),
		lastDecline: rules.Fail{Owner: mine, Ends: ends, GivesUp: true},
		suspect:     rules.Suspect{Owner: mine, Ends: ends},
		withdraw:    withdrawn(""), withdrawKnown: withdrawn(current), withdrawBefore: withdrawn("r0"),
		take:             rules.Take{Token: mine, For: answering, Source: queue, Keyed: keyed},
		takeVoids:        rules.Take{Token: mine, For: answering, Source: queue, Keyed: keyed, Voids: true},
		resolveCompleted: resolve(store.StateCompleted, false), resolveRetryable: resolve(store.StateRetryable, false),
		resolveFailed: resolve(store.StateFailed, true), voidRetryable: resolve(store.StateRetryable, true),
		operatorCompleted: operator(store.StateCompleted), operatorRetryable: operator(store.StateRetryable),
		operatorTerminated: operator(store.StateTerminated), operatorFailed: operator(store.StateFailed),
		overrideAllowRetry: rules.Override{Action: rules.ActionAllowRetry, Operator: "ann", NewOwner: nobody},
	}
}
