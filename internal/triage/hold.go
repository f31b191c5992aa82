package triage

import (
	"fmt"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file explains an outcome that is held because the provider's search may be lagging, either until its
// MaxSearchLag has passed or after a burst of failures. An operator may still decide it, because the provider can
// confirm what its search does not show yet.

// HeldHelpText tells an operator what to do about held outcomes.
const HeldHelpText = "The provider's search may still be missing payments. " +
	"The lookups continue by themselves, and resend what they never find unless it was declined, so don't pay by hand."

// heldWarning returns the warning before a decision that rules out the side effect of a held outcome.
func heldWarning(rec store.Record, now time.Time) string {
	const confirm = "The provider's search may be lagging, so an empty search result proves nothing. " +
		"Continue only if the provider has confirmed in another way that the request had no effect."
	left := searchLagEnd(rec).Sub(now).Round(time.Second)
	if left <= 0 {
		return confirm
	}
	return fmt.Sprintf("A decision now skips the last %v of the wait for the search. %s", left, confirm)
}

// searchLagEnd returns the zero time unless rec is waiting out its MaxSearchLag.
func searchLagEnd(rec store.Record) time.Time {
	if !rules.AwaitsSearchLag(&rec) {
		return time.Time{}
	}
	return rec.Reconcile.Until
}

func (a *OperatorAdvice) explainHold(rec store.Record) {
	if rules.AwaitsSearchLag(&rec) {
		a.addText("It was not found, but the provider's search may lag, so the lookups continue.")
	} else {
		a.addText("Many calls failed.", HeldHelpText)
	}
	if rec.Recovery.ReconcileGroup == "" {
		a.addText("The operation has no reconcile group, so a lookup runs only when its next request arrives.")
	}
}
