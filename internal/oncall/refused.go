package oncall

import (
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

// This file advises on an operation that has been refused for hours. It differs from all others that need a person,
// because it can still succeed at any moment. So no advice may lead to doing its work by hand before it has failed.

func refusedSince(rec store.Record) string {
	return "It has been refused since " + moment(rec.RefusedSince) + "."
}

func (a *Advice) refused(rec store.Record) {
	a.say(refusedSince(rec), decision.HalfDone(rec))
	if decision.HasMessage(rec) {
		a.say("It is still retried, unless its message is gone.", "Later messages of its group may wait for it.")
	} else {
		a.say("It runs again when its HTTP client repeats the request.")
	}
	a.say("If the provider is down, wait or fix the cause. It leaves the list when it succeeds.")
	if decision.DoubtIsUnanswered(rec) {
		a.refusedInDoubt(rec)
		return
	}
	a.say("If the provider refuses only this operation, fail it.",
		"Do nothing by hand until it has failed, because a retry could do the same.")
	a.offer(operator.VerbFail, "The provider will never accept it", decision.ThenFailed)
	a.offerRedrive(rec)
	if decision.RetryableWithoutEffect(rec) {
		a.offerNewKey(rec)
	}
	if !rec.HalfDone() {
		a.offer(operator.VerbDismiss, "Nothing retries it, and nobody needs it any more", decision.ThenDismissed)
	}
}

func (a *Advice) refusedInDoubt(rec store.Record) {
	a.say("An earlier attempt may have taken effect, and so may the next.",
		"To decide it yourself, first stop its workers.", "Then ask the provider.")
	a.offerAnswers(rec)
	a.offerRedrive(rec)
}
