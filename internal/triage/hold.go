package triage

import (
	"fmt"
	"slices"
	"strings"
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

// laggingSearchWarning is shown before a decision that rules out the side effect of a held outcome.
const laggingSearchWarning = "The provider's search may be lagging, so an empty search result proves nothing. " +
	"Continue only if the provider has confirmed in another way that the request had no effect."

// BlindLookupHelpText tells an operator what to do about outcomes whose lookup function is known to miss a payment.
const BlindLookupHelpText = "The lookup function misses payments that were made, so nothing is resent. " +
	"Follow docs/runbooks.md#the-lookup-finds-nothing, and don't pay by hand, because the lookups continue."

// blindSearchWarning replaces laggingSearchWarning for such an outcome.
const blindSearchWarning = "The search misses payments that were made, so an empty search result proves nothing, " +
	"even after a repair. Continue only if the provider's complete list shows that the request had no effect."

// searchWarning returns the reason why an empty search result cannot be trusted for rec, if the record shows one.
func searchWarning(rec store.Record) string {
	switch {
	case rules.HasBlindLookup(&rec):
		return blindSearchWarning
	case rules.IsHeld(&rec):
		return laggingSearchWarning
	}
	return ""
}

// describeSkippedWait says how much of the wait for the search a decision would skip, or returns "" if none.
func describeSkippedWait(rec store.Record, now time.Time) string {
	if left := searchLagLeft(rec, now); left > 0 {
		return fmt.Sprintf("A decision now skips the last %v of the wait for the search.", left)
	}
	return ""
}

// addSkippedWaits is like describeSkippedWait for a bulk decision. It adds one sentence to the first warning of a
// lagging search, because each record's own time would make every warning different.
func (b *BulkDecision) addSkippedWaits(now time.Time) {
	count, longest := 0, time.Duration(0)
	for _, rec := range b.Records {
		if left := searchLagLeft(rec, now); left > 0 {
			count++
			longest = max(longest, left)
		}
	}
	i := slices.IndexFunc(b.Warnings, func(text string) bool { return strings.HasPrefix(text, laggingSearchWarning) })
	if count > 0 && i >= 0 {
		b.Warnings[i] = fmt.Sprintf("For %d of these operations, a decision now skips up to %v of the wait for the "+
			"search. %s", count, longest, b.Warnings[i])
	}
}

func searchLagLeft(rec store.Record, now time.Time) time.Duration {
	if !rules.IsHeld(&rec) || rules.HasBlindLookup(&rec) {
		return 0
	}
	return searchLagEnd(rec).Sub(now).Round(time.Second)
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
