package triage

import (
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file puts a [rules.Wait] into words.

// DescribeWait says in a few words whether an operation that has lookups needs an operator, and until when it waits. It
// returns "" if the record's reason says more.
func (c *Client) DescribeWait(rec store.Record) string {
	const nobody = "needs nobody; "
	switch w := c.waitOf(rec); {
	case w.Cause == CauseBlindLookup:
		return "needs an operator; its lookup misses payments"
	case IsStuckOnDecline(rec):
		return "needs an operator; declined after unknown outcome"
	case rules.ResendsKeepFailing(&rec):
		return "needs an operator; its resends keep failing"
	case rules.LookupsKeepFailing(&rec):
		return "needs an operator; its lookups keep failing"
	case !w.IsPlanned && rules.IsHeld(&rec):
		return "needs an operator; its lookup is overdue"
	case !w.IsPlanned && rec.State == store.StateUnknown && rec.Recovery.MaxLatency > 0:
		return "needs an operator; " + rec.Reason
	case !w.IsPlanned:
		return ""
	case rec.State == store.StateRetryable && w.NextAttemptAt.IsZero():
		return nobody + "its retry is due"
	case rec.State == store.StateRetryable:
		return nobody + "next attempt by " + formatTime(w.NextAttemptAt)
	case !w.NextAttemptAt.IsZero():
		return nobody + "resend at " + formatTime(w.NextAttemptAt)
	case rules.IsDeclineUnconfirmed(&rec) && rules.AwaitsSearchLag(&rec):
		return nobody + "decline at " + formatTime(searchLagEnd(rec))
	case w.Cause == CauseHeld:
		return nobody + "the provider's search may be lagging"
	case c.isTooEarlyToSearch(rec):
		return nobody + "lookup at " + formatTime(c.SearchableAt(rec))
	}
	return nobody + "a lookup is due"
}

// describePlan returns the first line of the advice for a planned wait.
func (c *Client) describePlan(rec store.Record, w rules.Wait) string {
	const nothing, notByHand = "Nothing to do: ", " Don't pay by hand."
	trigger := ""
	if !IsFromQueue(rec) || rec.Recovery.ReconcileGroup == "" {
		trigger = " That happens only if its caller repeats the request."
	}
	switch at := formatTime(w.NextAttemptAt); {
	case rec.State == store.StateRetryable && w.NextAttemptAt.IsZero():
		return nothing + "a lookup has let it continue, and its next attempt is due." + trigger
	case rec.State == store.StateRetryable:
		return nothing + "a lookup has let it continue, and its next attempt is expected by " + at + "." + trigger
	// If a deploy has removed the step's lookup function, that pages at once, and the record doesn't show it.
	case rec.Reconcile.Owner == "" && !c.isTooEarlyToSearch(rec):
		return "Its first lookup is due. Wait for it, unless an alert has fired."
	case !w.NextAttemptAt.IsZero():
		return nothing + "unless a lookup finds it first, it will be resent at " + at +
			", or later if the provider stays down." + trigger + notByHand
	case rules.IsDeclineUnconfirmed(&rec) && rules.AwaitsSearchLag(&rec):
		return nothing + "unless a lookup finds it first, its decline will stand at " + formatTime(searchLagEnd(rec)) +
			", or later if the provider is down." + notByHand
	// A long burst or a lagging search pages, and the record doesn't show whether either has.
	case w.Cause == CauseHeld && !rules.AwaitsSearchLag(&rec):
		return "It is held, and needs no operator's decision. " +
			"If an alert has fired, see docs/runbooks.md#outcomes-are-held."
	case c.isTooEarlyToSearch(rec):
		return nothing + "its first lookup is due at " + formatTime(c.SearchableAt(rec)) + "." + trigger + notByHand
	}
	return nothing + "a lookup is running or due." + notByHand
}

// DescribeReturn says when the queued message of a retryable record returns, as the end of a sentence.
func (c *Client) DescribeReturn(rec store.Record) string { return describeReturn(c.waitOf(rec)) }

func describeReturn(w rules.Wait) string {
	if w.NextAttemptAt.IsZero() {
		// The backoff for an unknown outcome is capped at an hour, but a message with few receives can wait longer.
		return "usually within an hour"
	}
	return "usually by " + formatTime(w.NextAttemptAt)
}

func describeRedelivery(w rules.Wait) string {
	return "A queued message is redelivered after its backoff, " + describeReturn(w) + "."
}
