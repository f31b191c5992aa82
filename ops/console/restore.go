package console

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// This file restores an operation's proposals from the audit trail after a restart. One of them may report a payment,
// so it must still block a retry and warn its approver. The trail lacks a proposal's step, provider ID, dead letter and
// revision, so a restored one cannot be approved, and conflicts with every other while it is open.

// restoreProposals reads rec's proposals from the audit trail, unless the console already knows them. Call it before
// an action is planned.
func (c *Console) restoreProposals(ctx context.Context, rec store.Record) error {
	trail := c.cfg.Client.AuditReader
	if !c.cfg.RequireApproval || trail == nil || rec.Key.ID == "" || isFinished(rec) {
		return nil
	}
	if _, isKnown := c.proposals.lists.get(rec.Key.Hash()); isKnown {
		return nil
	}
	entries, err := audit.History(ctx, trail, rec.Key)
	if err != nil {
		return fmt.Errorf("the earlier proposals cannot be read from the audit trail, so try again: %w", err)
	}
	if rec.State == store.StateCompleted { // Completion settles the earlier proposals. Later ones concern the outbox.
		entries = slices.DeleteFunc(entries, func(e audit.Entry) bool { return e.Time.Before(rec.EndedAt) })
	}
	c.proposals.restore(rec.Key, proposalsInAuditTrail(rec, entries))
	return nil
}

// proposalsInAuditTrail returns the proposals that have been made since the last approved decision. As in a running
// console, a decision from the command line settles none of them, because its author hasn't seen them.
func proposalsInAuditTrail(rec store.Record, entries []audit.Entry) (list proposalList) {
	for _, e := range entries {
		if e.Operator == "" || e.IsUnverified() { // A worker must not be able to make or close a proposal.
			continue
		}
		isApproved := func(p approvalProposal) bool { return isApprovalOf(p, e) }
		if e.Outcome == outcome.Applied.String() && slices.ContainsFunc(list, isApproved) {
			list = nil
		}
		if e.Event == string(triage.ActionRedrive) { // A redrive that succeeds has no second entry.
			list = list.filter(func(p approvalProposal) bool { return p.Action != triage.ActionRedrive })
		}
		for i, p := range list {
			list[i].closedAs = fateAfter(p, e)
		}
		if action, isProposal := strings.CutPrefix(e.Event, eventProposePrefix); isProposal {
			dec := triage.Decision{Action: triage.Action(action), By: triage.Actor{Name: e.Operator, Reason: e.Reason}}
			list = append(list, approvalProposal{
				Decision: dec, DecisionPlan: triage.DecisionPlan{Before: rec},
				ID: rand.Text(), Title: actionLabel(dec.Action), At: e.Time, IsRestored: true,
			})
		}
	}
	return list
}

// isApprovalOf reports whether e records the intent or the outcome of p's approval.
func isApprovalOf(p approvalProposal, e audit.Entry) bool {
	return e.Event == string(p.Action) && strings.HasPrefix(e.Reason, p.proposerAuditPrefix())
}

// fateAfter returns p's fate after an operator's later audit entry.
func fateAfter(p approvalProposal, e audit.Entry) string {
	// Only the start of the proposer's note is matched, because the audit trail truncates a long reason.
	reason, _, namesProposer := strings.Cut(e.Reason, " ("+p.proposerAuditPrefix())
	if !namesProposer {
		reason = ""
	}
	switch isApproval := isApprovalOf(p, e); {
	case isApproval && e.Error != "" && p.closedAs == fateDuringApproval(e.Operator):
		return "" // The write failed, which reopens the proposal.
	case p.closedAs != "":
		return p.closedAs
	case isApproval:
		return fateDuringApproval(e.Operator)
	case e.Event == eventReject && namesProposer:
		return fateWithReason("rejected by "+e.Operator, reason)
	case e.Event == eventWithdraw && p.IsProposedBy(e.Operator):
		return fateWithReason("withdrawn", reason)
	case strings.HasPrefix(e.Event, eventProposePrefix) && p.IsProposedBy(e.Operator):
		return "replaced"
	}
	return ""
}
