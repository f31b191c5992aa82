package triage

import (
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file explains an outcome that is held after a burst of failures. An operator may still decide it, because the
// provider can confirm what its search does not show yet.

// HeldHelpText tells an operator what to do about held outcomes.
const HeldHelpText = "Many calls failed, and the provider's search may still be missing payments. " +
	"The lookups resume by themselves once the search has caught up, so don't pay by hand."

// heldWarning is shown before a decision that rules out a held outcome's side effect.
const heldWarning = "The provider's search may be lagging after an outage, so an empty search result proves nothing. " +
	"Continue only if the provider has confirmed in another way that the request had no effect."

// isHeldAt reports whether rec is held and a reconciler can be expected to return to it. After a large burst, that can
// be long after the hold has ended.
func isHeldAt(rec store.Record, now time.Time) bool {
	until := rec.Reconcile.Until
	if rec.Recovery.ReconcileGroup != "" {
		until = until.Add(reconcilerGrace)
	}
	return rules.IsHeld(&rec) && now.Before(until)
}

func (a *OperatorAdvice) explainHold(rec store.Record) {
	a.addText("It is held, and needs no operator.", HeldHelpText)
	if rec.Recovery.ReconcileGroup == "" {
		a.addText("The operation has no reconcile group, so a lookup runs only when its next request arrives.")
	}
}
