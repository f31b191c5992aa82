package console

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// This file sends selected dead letters back to their queue, after a preview. They come from the batch that the console
// has received from the dead-letter queue and still holds: see dlqbatch.go.
//
// Whether a redrive can cause a duplicate payment depends on the operation's record, so a dead letter is skipped if its
// record has changed since the poll. With Config.RequireApproval, a risky redrive becomes a proposal that a second
// operator must approve.

const redriveTitle = "Send back to the queue"

func (c *Console) previewRedrive(
	_ context.Context, req authorizedRequest, dlq *receivedDLQBatch,
) (pageResponse, error) {
	f, err := c.planRedrive(req, dlq)
	return f.toPage(http.StatusOK), err
}

// previewOperationRedrive previews the redrive of one operation's dead letters. It polls the dead-letter queue for them
// unless they are already in the held batch.
func (c *Console) previewOperationRedrive(ctx context.Context, req authorizedRequest) (pageResponse, error) {
	rec, err := c.loadRecord(ctx, req.form.Get("id"))
	if err != nil {
		return pageResponse{}, err
	}
	dlq := c.dlqBatchFor(rec.Key.Operation)
	if dlq == nil {
		return pageResponse{}, queueNotFoundError()
	}
	dlq.mu.Lock()
	defer dlq.mu.Unlock()
	isCurrent := func(l deadLetter) bool { return l.Record.Key == rec.Key && l.Record.Revision == rec.Revision }
	if !slices.ContainsFunc(dlq.deadLetters, isCurrent) {
		if err := c.fillDLQBatch(ctx, req, dlq, rec.Key.StoreID()); err != nil {
			return pageResponse{}, err
		}
	}
	req.form.Del("item")
	for _, l := range dlq.deadLetters {
		if l.mayBelongTo(rec.Key) {
			req.form.Add("item", l.RowID)
		}
	}
	if !req.form.Has("item") {
		return pageResponse{redirectTo: operationURL(rec.Key) + "&no-deadletter"}, nil
	}
	return c.previewRedrive(ctx, req, dlq)
}

// mayBelongTo reports whether the dead letter matches key. A dead letter without an operation name matches on tenant
// and ID alone, and its preview warns that the name is missing.
func (l deadLetter) mayBelongTo(key store.Key) bool {
	if l.LacksOperationName() {
		key.Operation = ""
	}
	return l.Record.Key == key
}

func (c *Console) redrive(ctx context.Context, req authorizedRequest, dlq *receivedDLQBatch) (pageResponse, error) {
	f, err := c.planRedrive(req, dlq)
	if err != nil {
		return pageResponse{}, err
	}
	return c.runConfirmedActions(ctx, req, f), nil
}

// planRedrive builds the confirmation form. It keeps the dead letters in the batch's order, not the request's.
func (c *Console) planRedrive(req authorizedRequest, dlq *receivedDLQBatch) (actionConfirmationForm, error) {
	f := actionConfirmationForm{
		Path: "redrive", Queue: dlq.queue, Reason: req.formValue("reason"),
		Title: redriveTitle, Button: "Redrive", CannotPayAgain: true, GroupsAreSafe: req.formValue("safe-groups") != "",
	}
	items, err := req.selectedRowIDs()
	for _, l := range dlq.deadLetters {
		switch {
		case !slices.Contains(items, l.RowID):
		case !l.CanRedrive():
			f.Skipped = append(f.Skipped, skippedRowResult(l.Record.Key, capitalize(l.Explanation)))
		default:
			c.addRedriveToForm(&f, req.User, dlq, l)
		}
	}
	if len(f.ReadyRows)+len(f.Skipped) < len(items) {
		err = httpStatusError{http.StatusConflict, "Some of these dead letters were redriven or released. Poll again."}
	}
	return f, err
}

// addRedriveToForm adds a row for the dead letter. Confirming the row redrives the message or, if approval is
// required, either proposes the redrive or approves another operator's proposal.
func (c *Console) addRedriveToForm(f *actionConfirmationForm, user User, dlq *receivedDLQBatch, l deadLetter) {
	row := plannedRowAction{RowID: l.RowID, Before: l.Record, Consequence: l.Explanation}
	row.execute = func(ctx context.Context, by triage.Actor) rowActionResult { return c.redriveOne(ctx, dlq, l, by) }
	if l.StaysForLookup() && l.Precondition != "" {
		row.Consequence = triage.ConsequenceLookup + l.TrailingWarnings()
	}
	if l.Destination != dlq.batch.Destination { // The dead letters come from more than one topic.
		row.Consequence = "the message goes to " + l.Destination + "; " + row.Consequence
	}
	f.addWarning(l.Precondition)
	f.addWarning(l.SharedTopicWarning())
	f.addConsumerGroups(l.SharedBy)
	f.CannotPayAgain = f.CannotPayAgain && l.IsSafeToRedrive()
	if l.NeedsWarning() {
		f.addWarning("The operation can take effect twice. " +
			"Ask the provider first whether an earlier attempt took effect.")
		f.addWarning(triage.RestoredStoreWarning)
	}
	switch p, send := c.pendingRedriveProposal(l), row.execute; {
	case !c.cfg.RequireApproval || !l.CanPayAgain:
	case p != nil && !p.isProposedBy(user) && user.can(Decide):
		f.Button = "Approve and redrive"
		row.Consequence = "You are approving a proposal by " + p.By.Name + ". " + capitalize(row.Consequence)
		row.execute = func(ctx context.Context, by triage.Actor) rowActionResult {
			by.Reason += " (" + p.proposerAuditNote() + ")"
			return send(ctx, by)
		}
	default:
		f.Button = "Propose"
		row.Consequence = "A second operator must approve. " + capitalize(row.Consequence)
		row.execute = func(ctx context.Context, by triage.Actor) rowActionResult {
			return c.proposeForApproval(ctx, l.proposalID(), approvalProposal{
				Decision:     triage.Decision{Action: triage.ActionRedrive, By: by},
				DecisionPlan: triage.DecisionPlan{Before: l.Record}, Title: redriveTitle,
			})
		}
	}
	f.ReadyRows = append(f.ReadyRows, row)
}

func (f *actionConfirmationForm) addConsumerGroups(groups []string) {
	f.ConsumerGroups = slices.Compact(slices.Sorted(slices.Values(append(f.ConsumerGroups, groups...))))
}

// proposalID returns an ID that is stable across polls, so that a proposal can still be approved after the dead letter
// has been released and received again.
func (l deadLetter) proposalID() string { return l.Record.Key.Hash() + " " + l.Message.ID }

// pendingRedriveProposal returns the open proposal to redrive this dead letter. It returns nil if there is none or if
// the record has changed since the proposal was made.
func (c *Console) pendingRedriveProposal(l deadLetter) *approvalProposal {
	p, _ := c.proposals.get(l.proposalID())
	if p.isClosed() || p.Before.Key != l.Record.Key || p.Before.Revision != l.Record.Revision {
		return nil
	}
	return &p
}

func (c *Console) redriveOne(
	ctx context.Context, dlq *receivedDLQBatch, l deadLetter, by triage.Actor,
) rowActionResult {
	key := l.Record.Key
	conflictResult := skippedRowResult(key, "The record has changed since the poll. Poll for messages again.")
	switch rec, err := c.loadRecord(ctx, key.StoreID()); {
	case err != nil && !errors.Is(err, triage.ErrNotFound):
		return rowResultFromError(key, "", err)
	case rec.Revision != l.Record.Revision:
		return conflictResult
	}
	err := dlq.batch.RedriveOne(ctx, l.DeadLetter, by, l.redriveOptions())
	if errors.Is(err, store.ErrConflict) {
		return conflictResult
	}
	if triage.IsPerMessageError(err) {
		return skippedRowResult(key, "The message stays in the dead-letter queue: "+err.Error())
	}
	result := rowResultFromError(key, "The message is back in the queue for a worker to process.", err)
	if result.Tone != toneBad {
		dlq.deadLetters = slices.DeleteFunc(dlq.deadLetters, func(held deadLetter) bool {
			return held.RowID == l.RowID
		})
		if p := c.pendingRedriveProposal(l); p != nil {
			p.reviewed.Store(true)
		}
	}
	if len(dlq.deadLetters) == 0 {
		if err := dlq.release(ctx); err != nil {
			result.badge = badge{"Error", toneBad}
			result.Detail += " However, the redrive did not finish cleanly: " + err.Error()
		}
	}
	return result
}
