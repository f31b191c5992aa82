package console

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// This file restores an operation's proposals from the audit trail after a restart. One of them may report a payment,
// so it must still block a retry and warn its approver. The trail lacks the proposed provider ID and the record's
// revision, so a restored proposal cannot be approved.

// restoreProposals reads rec's proposals from the audit trail, unless the console already knows them. Call it before
// an action is planned.
func (c *Console) restoreProposals(ctx context.Context, rec store.Record) error {
	trail := c.cfg.Client.AuditReader
	if !c.cfg.RequireApproval || trail == nil || rec.Key.ID == "" || rec.State == store.StateCompleted {
		return nil
	}
	if _, isKnown := c.proposals.lists.get(rec.Key.Hash()); isKnown {
		return nil
	}
	entries, err := audit.History(ctx, trail, rec.Key)
	if err != nil {
		return fmt.Errorf("the earlier proposals cannot be read from the audit trail, so try again: %w", err)
	}
	c.proposals.restore(rec.Key, proposalsInAuditTrail(rec, entries))
	return nil
}

// proposalsInAuditTrail returns the decisions that have been proposed since the last one was applied. It leaves out
// redrives, which report no payment.
func proposalsInAuditTrail(rec store.Record, entries []audit.Entry) (list proposalList) {
	for _, e := range entries {
		if e.Operator == "" || e.IsUnverified() {
			continue
		}
		if e.Outcome == outcome.Applied.String() {
			list = nil
		}
		for i, p := range list {
			if p.closedAs == "" {
				list[i].closedAs = fateAfter(p, e)
			}
		}
		action, isProposal := strings.CutPrefix(e.Event, eventProposePrefix)
		if isProposal && action != string(triage.ActionRedrive) {
			dec := triage.Decision{Action: triage.Action(action), By: triage.Actor{Name: e.Operator, Reason: e.Reason}}
			list = append(list, approvalProposal{
				Decision: dec, DecisionPlan: triage.DecisionPlan{Before: rec},
				ID: rand.Text(), Title: actionLabel(dec.Action), At: e.Time, IsRestored: true,
			})
		}
	}
	return list
}

// fateAfter returns how an operator's later audit entry closes p, or "" if it doesn't.
func fateAfter(p approvalProposal, e audit.Entry) string {
	switch {
	case e.Event == eventReject && strings.HasSuffix(e.Reason, p.proposerAuditNote()+")"):
		return "rejected by " + e.Operator
	case e.Event == eventWithdraw && p.IsProposedBy(e.Operator):
		return "withdrawn"
	case strings.HasPrefix(e.Event, eventProposePrefix) && p.IsProposedBy(e.Operator):
		return "replaced"
	}
	return ""
}
