package console

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/internal/triage"
)

// This file lets operators propose, approve and reject actions under Config.RequireApproval. A redrive is approved from
// its own preview instead, because its dead letter must be held: see redrive.go.

const textConflict = "None of them can be approved until those that are wrong are withdrawn or rejected. " +
	"Ask the provider again, and treat a pending payment as paid."

// A proposalView is an open proposal as its approver sees it.
type proposalView struct {
	approvalProposal
	InConflict bool         // Another open proposal contradicts this one.
	Overruled  proposalList // the closed proposals that contradict this one
	NewestID   string       // the operation's newest proposal, which shows what the approver has seen
}

func (l proposalList) views() (views []proposalView) {
	for _, p := range l.open() {
		views = append(views, proposalView{
			approvalProposal: p, InConflict: l.blocks(p.Decision), NewestID: l.newestID(),
			Overruled: l.contradicting(p.Decision).filter(func(other approvalProposal) bool { return !other.isOpen() }),
		})
	}
	return views
}

// openProposals returns the open proposals of all operations.
func (c *Console) openProposals() (views []proposalView) {
	for _, list := range c.proposals.lists.all() {
		views = append(views, list.views()...)
	}
	return views
}

// ConflictAdvice returns what to do if the operation's proposals conflict, or "".
func (o operationPage) ConflictAdvice() string {
	if slices.ContainsFunc(o.Proposals, func(p proposalView) bool { return p.InConflict }) {
		return textConflict
	}
	return ""
}

// warnOfProposals adds a warning for each of an operation's proposals that contradicts dec.
func (f *actionConfirmationForm) warnOfProposals(proposals proposalList, dec triage.Decision) {
	for _, p := range proposals.contradicting(dec) {
		f.addWarning(p.Summary())
	}
	if proposals.blocks(dec) {
		f.addWarning("Unless that proposal is your own, yours will conflict with it, and neither can be approved.")
	}
}

func (c *Console) proposeForApproval(ctx context.Context, p approvalProposal) rowActionResult {
	key := p.Before.Key
	if err := c.client.WriteIntentAuditEntry(ctx, p.By, eventProposePrefix+string(p.Action), p.Before); err != nil {
		return rowResultFromError(key, "", err)
	}
	conflicts := c.proposals.add(p)
	if len(conflicts) == 0 {
		const detail = "Nothing has changed yet. Ask a second operator to approve the proposal."
		return rowActionResult{badge: badge{"Proposed", toneInfo}, Key: key, Detail: detail}
	}
	var summaries []string
	for _, other := range conflicts {
		summaries = append(summaries, other.Summary())
	}
	detail := strings.Join(summaries, " ") + " The proposals conflict. " + textConflict
	return rowActionResult{badge: badge{"Proposed, in conflict", toneWarn}, Key: key, Detail: detail}
}

// checkApproval returns an error unless the request's user may approve p, which is one of the operation's proposals.
func (req authorizedRequest) checkApproval(p approvalProposal, proposals proposalList) error {
	switch {
	case p.isProposedBy(req.Name):
		return httpStatusError{http.StatusForbidden, "You cannot approve your own proposal. Ask a second operator."}
	case p.Action == triage.ActionRedrive:
		return httpStatusError{http.StatusBadRequest, "Approve a redrive from the preview of its dead letter."}
	case proposals.blocks(p.Decision), proposals.newestID() != req.formValue("newest"):
		return httpStatusError{
			http.StatusConflict,
			"Another proposal was made for this operation, so nothing was changed. Open the operation to compare them.",
		}
	}
	return nil
}

func (c *Console) approveProposal(ctx context.Context, req authorizedRequest) (pageResponse, error) {
	p, err := c.proposals.closeOnce(req.formValue("hash"), req.formValue("proposal"),
		func(p approvalProposal, proposals proposalList) (string, error) {
			return "approved, but not applied", req.checkApproval(p, proposals) // Applying it removes the proposal.
		})
	if err != nil {
		return pageResponse{}, err
	}
	p.By = triage.Actor{Name: req.Name, Reason: p.proposerAuditNote()}
	result := c.writeDecision(ctx, p.DecisionPlan, p.Decision)
	if result.Tone == toneBad {
		c.proposals.reopen(p)
	}
	return c.storeReportAndRedirect(actionReport{
		By: p.By, Results: []rowActionResult{result}, Form: actionConfirmationForm{Title: p.Title},
	}), nil
}

func (c *Console) rejectProposal(ctx context.Context, req authorizedRequest) (pageResponse, error) {
	p, err := c.proposals.closeOnce(req.formValue("hash"), req.formValue("proposal"),
		func(p approvalProposal, _ proposalList) (string, error) {
			if p.isProposedBy(req.Name) {
				return "withdrawn", nil
			}
			return "rejected by " + req.Name, nil
		})
	if err != nil {
		return pageResponse{}, err
	}
	by := triage.Actor{Name: req.Name, Reason: p.proposerAuditNote()}
	if err = c.client.WriteIntentAuditEntry(ctx, by, eventReject, p.Before); err != nil {
		c.proposals.reopen(p)
	}
	return pageResponse{redirectTo: operationURL(p.Before.Key)}, err
}
