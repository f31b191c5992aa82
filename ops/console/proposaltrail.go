package console

import (
	"cmp"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
)

// This file derives proposals from the audit trail, which is their only store. It does no I/O. An entry names what it
// closes, so neither the wording of a reason nor a replica's clock decides what is open.

// The audit events of proposals. They are part of the stored format.
const (
	eventProposePrefix = "propose_" // followed by the action
	eventApprove       = "approve_proposal"
	eventReject        = "reject_proposal"
	eventWithdraw      = "withdraw_proposal"

	// These two close an approval, which reopens its proposals.
	eventCancelApproval = "cancel_approval" // Its action was not carried out.
	eventFailApproval   = "fail_approval"   // Its action ended with an error, and may have taken effect.
)

// isOperatorEntry reports whether an operator provably wrote e. A worker must not be able to make or close a proposal.
func isOperatorEntry(e audit.Entry) bool { return e.Operator != "" && !e.IsUnverified() }

// isProposalEntry reports whether an operator made or reviewed a proposal with e.
func isProposalEntry(e audit.Entry) bool {
	return isOperatorEntry(e) && (e.Proposal != nil || strings.HasPrefix(e.Event, eventProposePrefix) ||
		e.Event == eventReject || e.Event == eventWithdraw)
}

// proposalsIn returns the proposals in a subject's audit entries, which must be sorted oldest first.
func proposalsIn(subject proposalSubject, entries []audit.Entry) (list proposalList) {
	entries = slices.DeleteFunc(slices.Clone(entries), func(e audit.Entry) bool { return !isOperatorEntry(e) })
	closers := map[string][]int{} // the positions of the entries that close the entry with a given ID
	for i, e := range entries {
		if e.Proposal != nil {
			for _, id := range e.Proposal.Closes {
				closers[id] = append(closers[id], i)
			}
		}
		if _, isRepeat := list.find(e.ID); strings.HasPrefix(e.Event, eventProposePrefix) && !isRepeat {
			list = append(list, newProposal(subject, e))
		} else if e.Proposal == nil && (e.Event == eventReject || e.Event == eventWithdraw) {
			for n := range list { // The entry doesn't say which of them it closes.
				list[n].IsFromEarlierRelease = true
			}
		}
	}
	for n := range list {
		for _, i := range closers[list[n].ID] {
			if undoers := closers[entries[i].ID]; entries[i].Event == eventApprove && len(undoers) > 0 {
				list[n].reopen(entries[undoers[0]])
			} else {
				list[n].close(entries, i)
			}
		}
	}
	return list
}

func newProposal(subject proposalSubject, e audit.Entry) approvalProposal {
	p := approvalProposal{
		Subject: subject, ID: e.ID, Action: triage.Action(strings.TrimPrefix(e.Event, eventProposePrefix)),
		By: triage.Actor{Name: e.Operator, Reason: e.Reason}, At: e.Time,
		IsFromEarlierRelease: e.Proposal == nil, stateBefore: dedupe.State(e.From),
	}
	if e.Proposal != nil {
		p.Proposal = *e.Proposal
	}
	p.Title = cmp.Or(p.Title, actionLabel(p.Action))
	return p
}

// close applies the entry at position i, which closes the proposal.
func (p *approvalProposal) close(entries []audit.Entry, i int) {
	e, later := entries[i], entries[i+1:]
	closing := cmp.Or(map[string]proposalClosing{
		eventApprove: closedByApproval, eventReject: closedByRejection, eventWithdraw: closedByWithdrawal,
	}[e.Event], closedByReplacement)
	if closing > p.closing {
		p.closing, p.closeIndex = closing, i
		p.closedBy = triage.Actor{Name: e.Operator, Reason: e.Reason}
	}
	isOutcome := func(next audit.Entry) bool {
		isApplied := next.Outcome == outcome.Applied.String() && next.Error == ""
		return isApplied && next.Event == string(p.Action) && next.Operator == e.Operator
	}
	if closing == closedByApproval && slices.ContainsFunc(later, isOutcome) {
		p.isApplied = true
	}
}

// reopen applies an entry that closes one of the proposal's approvals.
func (p *approvalProposal) reopen(e audit.Entry) {
	if e.Event != eventCancelApproval {
		p.failures++
		p.unconfirmed = e.Operator
	}
}
