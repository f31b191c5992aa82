package triage

import (
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file tells an operator how long to wait before trusting a search of the provider's records. With Lookup and
// Void, that time (the search time) follows from the record's maxLatency, and package rules enforces it. The other
// recovery strategies have no maxLatency, so the tools can only show a warning.

// MayStillPayWarning is shown for an operation that is terminated while a search could still miss its last request.
const MayStillPayWarning = "The operation may still pay or may have paid, so don't pay by hand or send a correction."

const consequenceStopped = "No further attempt runs. It needs attention until you record its last request's outcome."

// SearchableAt returns the time after which the record's last request is visible in the provider's search. See
// [rules.Rules.SearchableAt].
func (c *Client) SearchableAt(rec store.Record) time.Time {
	return c.engine().Rules().SearchableAt(&rec)
}

// isTooEarlyToSearch reports whether it is still too early to trust a "not found" answer from the provider.
func (c *Client) isTooEarlyToSearch(rec store.Record) bool {
	return c.engine().Rules().IsTooEarlyToSearch(&rec, c.engine().Now())
}

// DescribeSearchTime explains when an empty search result can be trusted. It returns "" if no outcome is in doubt.
func (c *Client) DescribeSearchTime(rec store.Record) string {
	switch t := c.SearchableAt(rec); {
	case c.isTooEarlyToSearch(rec):
		return "The provider may not show the last request until " + formatTime(t) + ", so search after that time."
	case searchWarning(rec) != "": // The preview of a decision has the warning.
		return ""
	case !t.IsZero():
		return "Trust an empty search result only if you ran the search after " + formatTime(t) + "."
	case !hasUnknownLatency(rec):
		return ""
	}
	return "Its last attempt was active at " + formatTime(rec.Lease.HeartbeatAt) + ". " + lateSearchWarning
}

const lateSearchWarning = "Requests can be slow to appear at the provider, so a search soon after that proves nothing."

// hasUnknownLatency reports whether the operation may have paid but has no maxLatency, so there is no way to tell when
// the payment would appear in a search.
func hasUnknownLatency(rec store.Record) bool {
	return UnsafeToRepeat(rec) && rec.Recovery.MaxLatency == 0
}

// warnOfLatestAttempt returns a single warning for a bulk decision, about the most recent attempt among the records
// with unknown latency. It returns nil if there is no such attempt.
func warnOfLatestAttempt(recs []store.Record) []string {
	var latest time.Time
	for _, rec := range recs {
		if hasUnknownLatency(rec) && rec.Lease.HeartbeatAt.After(latest) {
			latest = rec.Lease.HeartbeatAt
		}
	}
	if latest.IsZero() {
		return nil
	}
	return []string{"Their most recent attempt was active at " + formatTime(latest) + ". " + lateSearchWarning}
}

// fitAdviceToSearchTime adds the search time to any advice that asks the operator to check with the provider. If it is
// still too early to search, it also removes the suggestions that depend on a "not found" result.
func (c *Client) fitAdviceToSearchTime(a *OperatorAdvice, rec store.Record) {
	asksProvider := rec.State != store.StateRetryable || NeedsProviderCheck(rec)
	if len(a.Suggestions) == 0 || !asksProvider {
		return
	}
	if warning := searchWarning(rec); warning != "" && !c.isTooEarlyToSearch(rec) {
		a.addText(strings.TrimSpace(describeSkippedWait(rec, c.engine().Now()) + " " + warning))
		return
	}
	a.addText(c.DescribeSearchTime(rec))
	if !c.SearchableAt(rec).IsZero() {
		a.addText("That time assumes a maxLatency of " + rec.Recovery.MaxLatency.String() +
			", so wait longer if the provider can be slower.")
	}
	if !c.isTooEarlyToSearch(rec) {
		return
	}
	a.addText("Until then, nobody can allow a retry.")
	a.Suggestions = slices.DeleteFunc(a.Suggestions, func(s SuggestedAction) bool { return s.Action != ActionResolve })
	if !rec.Terminal() {
		a.addSuggestedAction(ActionTerminate, "The operation must stop now, although it may still pay",
			consequenceStopped)
	}
}

func (a *OperatorAdvice) explainTerminatedEarly(rec store.Record) {
	a.addText("An operator terminated it before anybody could know whether "+DescribeEffectInDoubt(rec)+" took effect.",
		describePartialCompletion(rec), MayStillPayWarning, "No lookup will run, so an operator must resolve it.")
	a.adviseProviderCheck(rec)
}

// OnlyStops reports whether the decision terminates the operation without ruling out a side effect.
func (p DecisionPlan) OnlyStops() bool { return rules.IsTerminatedEarly(&p.After) }

// earlySearchReason returns a reason to skip rec if the list was compiled too early to include its last request, and ""
// otherwise. The rules cannot detect this: they see only the time of the decision, and the list may be much older.
func (l BulkKeyList) earlySearchReason(rec store.Record, r rules.Rules) string {
	if !r.IsTooEarlyToSearch(&rec, l.AsOf) {
		return ""
	}
	return "the list was made too early to show its last request; " +
		"search again after " + formatTime(r.SearchableAt(&rec))
}
