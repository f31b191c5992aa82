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

// ResendAt returns the earliest time at which a payment that was not found will be resent. It returns the zero time
// unless rec is waiting out its MaxSearchLag, and can be resent after that.
func ResendAt(rec store.Record) time.Time {
	if rules.IsDeclineUnconfirmed(&rec) {
		return time.Time{}
	}
	return searchLagEnd(rec)
}

// searchLagEnd returns the zero time unless rec is waiting out its MaxSearchLag.
func searchLagEnd(rec store.Record) time.Time {
	if !rules.AwaitsSearchLag(&rec) {
		return time.Time{}
	}
	return rec.Reconcile.Until
}

// DescribeHold says in a few words why rec is held, and until when. It returns "" if rec is not held.
func (c *Client) DescribeHold(rec store.Record) string {
	switch at := searchLagEnd(rec); {
	case !isHeldAt(rec, c.engine().Now()):
		return ""
	case at.IsZero():
		return "needs nobody; the provider's search may be lagging"
	case rules.IsDeclineUnconfirmed(&rec):
		return "needs nobody; decline at " + formatTime(at)
	default:
		return "needs nobody; resend at " + formatTime(at)
	}
}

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
	switch at := searchLagEnd(rec); {
	case at.IsZero():
		a.addText("It is held, and needs no operator.", "Many calls failed.", HeldHelpText)
	case rules.IsDeclineUnconfirmed(&rec):
		a.addText("It was not found, but the search may lag, so its decline will stand at "+formatTime(at)+
			", or later if the provider is down.", "It needs no operator unless it shows up before then.",
			"Don't pay by hand.")
	default:
		a.addText("It was not found, but the search may lag, so it will be resent at "+formatTime(at)+
			", or later if the provider stays down.", "It needs no operator, and is settled sooner if it shows up.",
			"Don't pay by hand.")
	}
	if rec.Recovery.ReconcileGroup == "" {
		a.addText("The operation has no reconcile group, so a lookup runs only when its next request arrives.")
	}
}
