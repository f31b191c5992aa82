package triage

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file tells an operator from when a search at the provider can be trusted. Under Lookup and Void the record has
// that time, and package rules enforces it. The other recoveries have none, so the tools can only warn.

// MayStillPayWarning is for an operation that is terminated before a search can show its last request.
const MayStillPayWarning = "It may still pay, or may have paid, so don't pay it by hand or send a correction."

const consequenceStopped = "No further attempt runs. It needs attention until you say what its last request did."

// SearchableAt is [rules.Rules.SearchableAt].
func (c *Client) SearchableAt(rec store.Record) time.Time {
	return c.engine().Rules().SearchableAt(&rec)
}

// isTooEarlyToSearch reports whether the rules would refuse a "not found" now.
func (c *Client) isTooEarlyToSearch(rec store.Record) bool {
	return c.engine().Rules().IsTooEarlyToSearch(&rec, c.engine().Now())
}

// DescribeSearchTime says when a search that finds nothing counts. It returns "" if no outcome is open.
func (c *Client) DescribeSearchTime(rec store.Record) string {
	switch at := c.SearchableAt(rec); {
	case c.isTooEarlyToSearch(rec):
		return "The provider may not show its last request until " + formatTime(at) + ", so search after that time."
	case !at.IsZero():
		return "A search that finds nothing counts only if you made it after " + formatTime(at) + "."
	case !hasUnknownLatency(rec):
		return ""
	}
	return "Its last attempt was active at " + formatTime(rec.Lease.HeartbeatAt) + ". " + lateSearchWarning
}

const lateSearchWarning = "A provider can show a request late, so a search soon after that proves nothing."

// hasUnknownLatency reports whether the record may have paid, and does not say when a search would show that.
func hasUnknownLatency(rec store.Record) bool {
	return UnsafeToRepeat(rec) && rec.Recovery.MaxLatency == 0
}

// warnOfLatestAttempt gives one warning for all records of a bulk decision, or none.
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
	return []string{"The latest of their attempts was active at " + formatTime(latest) + ". " + lateSearchWarning}
}

// fitAdviceToSearchTime adds that time to advice that sends an operator to the provider. Before that time, it takes
// back the suggestions that rest on "not found".
func (c *Client) fitAdviceToSearchTime(a *OperatorAdvice, rec store.Record) {
	asksProvider := rec.State != store.StateRetryable || NeedsProviderCheck(rec)
	if len(a.Suggestions) == 0 || !asksProvider {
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
		a.addSuggestedAction(ActionTerminate, "It must stop now, although it may still pay", consequenceStopped)
	}
}

func (a *OperatorAdvice) explainTerminatedEarly(rec store.Record) {
	a.addText("An operator terminated it before anybody could know whether "+describeEffectInDoubt(rec)+" took effect.",
		describePartialCompletion(rec), MayStillPayWarning, "No lookup runs for it, so it waits for an operator.")
	a.adviseProviderCheck(rec)
}

// OnlyStops reports whether the decision terminates the operation without ruling out a side effect.
func (p DecisionPlan) OnlyStops() bool { return rules.IsTerminatedEarly(&p.After) }

// earlySearchReason says why a list's "not found" does not count for a record, or returns "". The rules cannot tell,
// because the list may be much older than the decision.
func (l BulkKeyList) earlySearchReason(rec store.Record, r rules.Rules) string {
	if !r.IsTooEarlyToSearch(&rec, l.AsOf) {
		return ""
	}
	return "the list is too early to show its last request; search again after " + formatTime(r.SearchableAt(&rec))
}

// awaitsSearchTime reports whether it is too early to call an operator to a listed record.
func awaitsSearchTime(rec store.Record, r rules.Rules, now time.Time) bool {
	return r.IsTooEarlyToSearch(&rec, now) && !now.After(rules.AlertAt(&rec, r.SearchableAt(&rec)))
}
