package modelcheck

import "github.com/claimonce/claimonce/dedupe"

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
func (v verb) event(mode dedupe.Mode, transactional bool) dedupe.Event {
	c := dedupe.Claim{Owner: mine, Fingerprint: request, Mode: mode, Transactional: transactional}
	release := func(cause dedupe.Cause) dedupe.Release { return dedupe.Release{Owner: mine, Cause: cause} }
	givenUp := func(expected string) dedupe.Release {
		return dedupe.Release{Owner: mine, Cause: dedupe.CauseGivenUp, Claim: &c, Expected: expected}
	}
	resolve := func(to dedupe.State, voided bool) dedupe.Resolve {
		return dedupe.Resolve{Token: theirs, To: to, Voided: voided}
	}
	operator := func(to dedupe.State) dedupe.Resolve {
		return dedupe.Resolve{To: to, Operator: "ann", NewOwner: nobody}
	}
	override := func(a dedupe.Action) dedupe.Override {
		return dedupe.Override{Action: a, Operator: "ann", Resend: "ann", NewOwner: nobody}
	}
	return [verbs]dedupe.Event{
		claim: c, renew: dedupe.Renew{Owner: mine}, begin: dedupe.Begin{Owner: mine, Step: step},
		complete: dedupe.Complete{Owner: mine, Result: &dedupe.Result{Status: 200}}, fail: dedupe.Fail{Owner: mine},
		plainError:   release(dedupe.CausePlainError),
		drained:      dedupe.Release{Owner: mine, Cause: dedupe.CausePlainError, Draining: true},
		notCommitted: release(dedupe.CauseNotCommitted), neverStarted: release(dedupe.CauseNeverStarted),
		suspect: dedupe.Suspect{Owner: mine},
		giveUp:  givenUp(""), giveUpKnown: givenUp(current), giveUpBefore: givenUp("r0"),
		take:             dedupe.Take{Token: mine, For: answering},
		takeVoids:        dedupe.Take{Token: mine, For: answering, Voids: true},
		resolveCompleted: resolve(dedupe.StateCompleted, false), resolveReleased: resolve(dedupe.StateReleased, false),
		resolveFailed: resolve(dedupe.StateFailed, true), voidReleased: resolve(dedupe.StateReleased, true),
		operatorCompleted: operator(dedupe.StateCompleted), operatorReleased: operator(dedupe.StateReleased),
		operatorFailed:  operator(dedupe.StateFailed),
		overrideRelease: override(dedupe.ActionRelease), overrideForget: override(dedupe.ActionForget),
		dismiss: override(dedupe.ActionDismiss),
	}[v]
}
