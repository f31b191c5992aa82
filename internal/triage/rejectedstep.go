package triage

import "github.com/claimonce/claimonce/store"

// explainRejectedStep advises on an operation whose handler has misused a step. Any deploy can let its next retry
// succeed, so no advice may lead to doing its work in another way before it is terminated.
func (a *OperatorAdvice) explainRejectedStep(rec store.Record) {
	a.addText("A step of its handler was rejected, and the reason says why.", describePartialCompletion(rec),
		"If a deploy caused that, roll it back. A fixed handler must keep the names and order of the recorded steps.")
	a.addText(describeNextRun(rec, a.Cause)...)
	if NeedsProviderCheck(rec) {
		a.explainRetriedInDoubt(rec)
		return
	}
	a.addText("If no such handler can finish it, terminate it before you do the rest in another way.")
	if rec.Partial() {
		a.addText("A request under a new key must leave out the completed steps, or it repeats them.")
	}
	a.suggestRedrive(rec)
	a.addSuggestedAction(ActionTerminate, "No handler can finish it", consequenceTerminated)
}
