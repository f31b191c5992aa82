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
	complete
	fail
	plainError
	drained
	notCommitted
	neverStarted
	suspect
	giveUp       // of a claim that expected no record
	giveUpKnown  // of a claim that expected the record as it is
	giveUpBefore // of a claim that expected the record as it was before
	lastOfOwner
	take
	takeVoids
	resolveCompleted
	resolveReleased
	resolveFailed
	voidReleased
	operatorCompleted
	operatorReleased
	operatorFailed
	overrideRelease
	overrideForget
	dismiss
	verbs
)

func (v verb) String() string {
	return [verbs]string{
		"nothing", "claim", "renew", "Begin", "complete", "fail (Permanent)", "release (plain error)",
		"release (plain error while stopping)",
		"release (NotCommitted)", "release (never started)", "suspect (Unknown)", "release (given up)",
		"release (given up)", "release (given up)", "",
		"take", "take (voids)", "resolve: completed", "resolve: released", "resolve: failed",
		"resolve after a void: released",
		"operator: completed", "operator: released", "operator: failed", "operator's release", "operator's forget",
		"operator's dismiss",
	}[v]
}

// byPeople says whether a person decides.
func (v verb) byPeople() bool { return v >= operatorCompleted }

// event returns the verb's event. The caller always has the same token; the record decides whether it is the owner.
func (v verb) event(mode store.Mode, transactional bool) rules.Event {
	c := rules.Claim{Owner: mine, Fingerprint: request, Mode: mode, Transactional: transactional}
	release := func(cause rules.Cause) rules.Release { return rules.Release{Owner: mine, Cause: cause} }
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
	return [verbs]rules.Event{
		claim: c, renew: rules.Renew{Owner: mine}, begin: rules.Begin{Owner: mine, Step: step},
		complete: rules.Complete{Owner: mine, Result: &store.Result{Status: 200}}, fail: rules.Fail{Owner: mine},
		plainError:   release(rules.CausePlainError),
		drained:      rules.Release{Owner: mine, Cause: rules.CausePlainError, Draining: true},
		notCommitted: release(rules.CauseNotCommitted), neverStarted: release(rules.CauseNeverStarted),
		suspect: rules.Suspect{Owner: mine},
		giveUp:  givenUp(""), giveUpKnown: givenUp(current), giveUpBefore: givenUp("r0"),
		take:             rules.Take{Token: mine, For: answering},
		takeVoids:        rules.Take{Token: mine, For: answering, Voids: true},
		resolveCompleted: resolve(store.StateCompleted, false), resolveReleased: resolve(store.StateReleased, false),
		resolveFailed: resolve(store.StateFailed, true), voidReleased: resolve(store.StateReleased, true),
		operatorCompleted: operator(store.StateCompleted), operatorReleased: operator(store.StateReleased),
		operatorFailed:  operator(store.StateFailed),
		overrideRelease: override(rules.ActionRelease), overrideForget: override(rules.ActionForget),
		dismiss: override(rules.ActionDismiss),
	}[v]
}
