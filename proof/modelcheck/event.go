package modelcheck

import (
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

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
	giveUp       // of a claim that expected no record
	giveUpKnown  // of a claim that expected the record as it is
	giveUpBefore // of a claim that expected the record as it was before
	lastOfOwner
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
	operatorFailed
	overrideAllowRetry
	overrideForget
	dismiss
	verbs
)

func (v verb) String() string {
	return [verbs]string{
		"nothing", "claim", "renew", "begin", "begin (renamed)", "complete", "fail (Permanent)",
		"release (plain error)", "release (plain error while stopping)",
		"release (NotCommitted)", "release (GiveUp of a plain error)", "release (GiveUp of NotCommitted)",
		"fail (GiveUp of Permanent)", "release (never started)", "suspect (Unknown)", "release (given up)",
		"release (given up)", "release (given up)", "",
		"take", "take (voids)", "resolve: completed", "resolve: the step happened",
		"resolve: retryable", "resolve: failed",
		"resolve after a void: retryable",
		"operator: completed", "operator: the step happened",
		"operator: retryable", "operator: failed", "operator's allow-retry", "operator's forget",
		"operator's dismiss",
	}[v]
}

// byPeople says whether a person decides.
func (v verb) byPeople() bool { return v >= operatorCompleted }

func (b *book) event(v verb, p progress) rules.Event {
	all := &b.events[p.code()]
	if all[claim] == nil {
		*all = b.eventsAt(p)
	}
	return all[v]
}

// eventsAt returns each verb's event. The caller always has the same token; the record decides whether it is the owner.
func (b *book) eventsAt(p progress) [verbs]rules.Event {
	c := b.claim
	// Under SameKey, only a person answers. The model's reconciler does so too, with the same truthful answers.
	keyed := b.rules.DownstreamMemory > 0
	ends := p.ends()
	release := func(cause rules.Cause) rules.Release { return rules.Release{Owner: mine, Cause: cause, Ends: ends} }
	final := func(cause rules.Cause) rules.Release {
		return rules.Release{Owner: mine, Cause: cause, Ends: ends, GivesUp: true}
	}
	givenUp := func(expected string) rules.Release {
		return rules.Release{Owner: mine, Cause: rules.CauseGivenUp, Claim: &c, Expected: expected}
	}
	resolve := func(to store.State, voided bool) rules.Resolve {
		return rules.Resolve{Token: theirs, To: to, Voided: voided}
	}
	operator := func(to store.State) rules.Resolve {
		return rules.Resolve{To: to, Operator: "ann", NewOwner: nobody}
	}
	override := func(a rules.Action) rules.Override {
		return rules.Override{Action: a, Operator: "ann", Resend: "ann", NewOwner: nobody}
	}
	happened := func(e rules.Resolve) rules.Resolve {
		e.Happened, e.ID = true, text
		return e
	}
	return [verbs]rules.Event{
		claim: c, renew: rules.Renew{Owner: mine, Ends: ends},
		begin:            rules.Begin{Owner: mine, Step: p.step.String(), Ends: ends, Seen: stepNames()[:p.step]},
		beginRenamed:     rules.Begin{Owner: mine, Step: renamed.String(), Seen: stepNames()[:p.step]},
		complete:         rules.Complete{Owner: mine, Result: &store.Result{Status: 200}},
		fail:             rules.Fail{Owner: mine, Ends: ends, Job: c.Job},
		resolveHappened:  happened(resolve(store.StateRetryable, false)),
		operatorHappened: happened(operator(store.StateRetryable)),
		plainError:       release(rules.CausePlainError),
		drained:          rules.Release{Owner: mine, Cause: rules.CausePlainError, Draining: true, Ends: ends},
		notCommitted:     release(rules.CauseNotCommitted), neverStarted: release(rules.CauseNeverStarted),
		lastPlainError: final(rules.CausePlainError), lastNotCommitted: final(rules.CauseNotCommitted),
		lastDecline: rules.Fail{Owner: mine, Ends: ends, Job: c.Job, GivesUp: true},
		suspect:     rules.Suspect{Owner: mine, Ends: ends},
		giveUp:      givenUp(""), giveUpKnown: givenUp(current), giveUpBefore: givenUp("r0"),
		take:             rules.Take{Token: mine, For: answering, Source: queue, Keyed: keyed},
		takeVoids:        rules.Take{Token: mine, For: answering, Source: queue, Keyed: keyed, Voids: true},
		resolveCompleted: resolve(store.StateCompleted, false), resolveRetryable: resolve(store.StateRetryable, false),
		resolveFailed: resolve(store.StateFailed, true), voidRetryable: resolve(store.StateRetryable, true),
		operatorCompleted: operator(store.StateCompleted), operatorRetryable: operator(store.StateRetryable),
		operatorFailed:     operator(store.StateFailed),
		overrideAllowRetry: override(rules.ActionAllowRetry), overrideForget: override(rules.ActionForget),
		dismiss: override(rules.ActionDismiss),
	}
}
