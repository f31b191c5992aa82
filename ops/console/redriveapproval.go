package console

import (
	"context"
	"slices"

	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// This file applies Config.RequireApproval to redrives.

// withProposals returns copies of the dead letters that include their current proposals.
func (c *Console) withProposals(ctx context.Context, deadLetters []deadLetter) []deadLetter {
	return readConcurrently(deadLetters, func(l deadLetter) deadLetter {
		l.seen, l.proposalsErr = c.loadCase(ctx, l.subject(), l.Record)
		return l
	})
}

// proposalMessageID returns the name under which proposals refer to the dead letter. A message's ID can be its key,
// so it is hashed unless the dead letter has no key.
func (l deadLetter) proposalMessageID() string {
	if l.subject().Key.ID == "" {
		return l.Message.ID
	}
	return messageHash(store.Key{}, l.Message.ID)
}

// proposalsNotice returns a notice for the operator if the dead letter's proposals could not be read, or "".
func (l deadLetter) proposalsNotice() string {
	if l.proposalsErr == nil {
		return ""
	}
	return capitalize(l.proposalsErr.Error())
}

// isSubjectOf reports whether p, a proposal for the dead letter's operation, is to redrive this dead letter. A message
// keeps its ID across polls, so a proposal can be approved after its dead letter has been released and received again.
func (l deadLetter) isSubjectOf(p approvalProposal) bool {
	return p.Action == triage.ActionRedrive && p.MessageID == l.proposalMessageID()
}

// Proposals returns the proposals to redrive the dead letter or to decide its operation, if they are still in force.
func (l deadLetter) Proposals() proposalList {
	return l.seen.proposals.filter(func(p approvalProposal) bool {
		return p.isBlocking() && (l.isSubjectOf(p) || p.Action != triage.ActionRedrive)
	})
}

// approvedByRedrive returns the proposals that redriving the dead letter carries out.
func (l deadLetter) approvedByRedrive() proposalList {
	return l.seen.proposals.open().filter(l.isSubjectOf)
}

// approvableBy returns the proposals to redrive the dead letter for which the named user counts as a second operator.
func (l deadLetter) approvableBy(user string) proposalList {
	return l.approvedByRedrive().filter(func(p approvalProposal) bool {
		return p.Revision == l.Record.Revision && !p.IsProposedBy(user) && !p.IsFromEarlierRelease
	})
}

// requireRedriveApproval changes a risky or disputed row so that confirming it either proposes the redrive or approves
// another operator's proposal.
func (c *Console) requireRedriveApproval(f *actionConfirmationForm, row *plannedRowAction, user User, l deadLetter) {
	next := approvalProposal{Action: triage.ActionRedrive, By: triage.Actor{Name: user.Name}}
	next.Title, next.MessageID = redriveTitle, l.proposalMessageID()
	row.seen = l.seen
	f.warnOfProposals(l.seen, next)
	// An outage that leaves a send in doubt can also lose the entry that would have reopened its proposal.
	for _, p := range l.seen.proposals.filter(l.isSubjectOf).filter(approvalProposal.isApproved) {
		f.addWarning(p.Summary())
	}
	approvable := l.approvableBy(user.Name)
	switch disputed := l.seen.proposals.blocks(next); {
	case !l.CanPayAgain && !disputed:
	case len(approvable) > 0 && !disputed && user.can(Decide):
		p := approvable[0]
		row.Verb = "Approve and redrive"
		row.Consequence = "You are approving a proposal by " + p.By.Name + ", whose reason is “" + p.By.Reason + "”. " +
			capitalize(row.Consequence)
		row.redrive.AuditReason = f.Reason + " (" + p.proposerAuditNote() + ")"
	default:
		row.Consequence = "A second operator must approve. " + capitalize(row.Consequence)
		c.proposeInstead(row, l.seen, next)
	}
}

// redriveApprovals tracks the approvals of the dead letters that one request sends. Its methods may be called
// concurrently for different dead letters.
type redriveApprovals struct {
	console   *Console
	by        triage.Actor
	rows      []deadLetter
	approvals []approval // one for each row
}

func (c *Console) newRedriveApprovals(
	ctx context.Context, rows []deadLetter, by triage.Actor,
) (redriveApprovals, error) {
	var approved proposalList
	for _, l := range rows {
		approved = slices.Concat(approved, l.approvedByRedrive())
	}
	return redriveApprovals{c, by, rows, make([]approval, len(rows))}, c.prepareApprovals(ctx, approved)
}

// approve returns an error if the dead letter must not be sent, because its record or its proposals have changed.
func (r redriveApprovals) approve(ctx context.Context, l redrive.DeadLetter) (err error) {
	c, i := r.console, indexOfMessage(r.rows, l)
	row := r.rows[i]
	if err := c.checkRecordUnchanged(ctx, l.Record); err != nil {
		return err
	}
	if c.cfg.RequireApproval && row.CanPayAgain && len(row.approvableBy(r.by.Name)) == 0 {
		return errProposalsChanged // Its proposal has expired since the request began.
	}
	if approved := row.approvedByRedrive(); len(approved) > 0 {
		r.approvals[i], err = c.approve(ctx, row.seen, r.by, approved)
		return err
	}
	// A large batch takes long enough for somebody to report a payment.
	now, err := c.loadCase(ctx, row.subject(), row.Record)
	if err == nil && now.proposals.blocks(approvalProposal{Action: triage.ActionRedrive}) {
		return errProposalsChanged
	}
	return err
}

// finish takes the result of a dead letter's redrive.
func (r redriveApprovals) finish(ctx context.Context, l redrive.DeadLetter, err error) {
	r.console.finishApproval(ctx, r.approvals[indexOfMessage(r.rows, l)], err)
}
