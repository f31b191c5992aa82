package console

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// This file reads and writes the audit entries of proposals. The audit trail has no conditional write, so a writer
// appends its entry and then reads the history again. Of two operators who act at once, on any replicas, at least one
// therefore sees what the other has done.

// loadProposals reads all of a subject's proposals. The subject that it returns has its key, if the console knows it.
func (c *Console) loadProposals(ctx context.Context, s proposalSubject) (proposalSubject, proposalList, error) {
	if !c.cfg.RequireApproval {
		return s, nil, nil
	}
	entries, err := c.cfg.Client.AuditReader.HistoryByHash(ctx, s.Key.Tenant, s.Key.Operation, s.KeyHash)
	if err != nil {
		return s, nil, unreadableProposalsError(err)
	}
	s = c.withKnownKey(s)
	for _, e := range entries {
		if e.Key != "" && s.Key.ID == "" { // The workers have set IncludeDetails.
			s = s.withID(e.Key)
		}
	}
	list := proposalsIn(s, c.recentProposals.merge(s, entries))
	if len(list) > 0 {
		c.rememberKey(s)
	}
	return s, list, nil
}

func unreadableProposalsError(err error) error {
	return fmt.Errorf("the earlier proposals cannot be read from the audit trail, so try again: %w", err)
}

func (c *Console) rememberKey(s proposalSubject) {
	if s.Key.ID != "" {
		c.keysByHash.put(s.KeyHash, s.Key)
	}
}

func (c *Console) withKnownKey(s proposalSubject) proposalSubject {
	key, _ := c.keysByHash.get(s.KeyHash)
	return s.withID(key.ID)
}

// A proposalCase is what an operator's action is based on.
type proposalCase struct {
	subject   proposalSubject
	rec       store.Record // absent if there is none, or the console doesn't know its key
	proposals proposalList // those that are current for rec
	related   proposalList // see [Console.loadRelated]
}

// version changes whenever the operator must read the proposals again.
func (seen proposalCase) version() string {
	return slices.Concat(seen.proposals, seen.related).version()
}

// loadCase reads the proposals for a record that has just been read.
func (c *Console) loadCase(ctx context.Context, s proposalSubject, rec store.Record) (proposalCase, error) {
	_, proposals, err := c.loadProposals(ctx, s)
	seen := proposalCase{subject: s, rec: rec, proposals: proposals.current(rec)}
	if err == nil {
		seen.related, err = c.loadRelated(ctx, s.Key)
	}
	return seen, err
}

// appendProposalEntry stores an entry, and then returns its ID and all the subject's proposals as they are without it.
// The entry may have been stored even if there is an error.
func (c *Console) appendProposalEntry(
	ctx context.Context, seen proposalCase, by triage.Actor, event string, data audit.Proposal,
) (id string, others proposalList, _ error) {
	s, rec := seen.subject, seen.rec
	rec.Key = s.Key
	c.rememberKey(s)
	id, err := c.client.WriteProposalAuditEntry(ctx, by, event, rec, s.KeyHash, data)
	if err != nil {
		return id, nil, err
	}
	entries, err := c.readBack(ctx, s, id)
	return id, proposalsIn(s, entries), err
}

// readBack returns the subject's entries except the one with the given ID, which must be among them.
func (c *Console) readBack(ctx context.Context, s proposalSubject, id string) ([]audit.Entry, error) {
	entries, err := c.cfg.Client.AuditReader.HistoryByHash(ctx, s.Key.Tenant, s.Key.Operation, s.KeyHash)
	if err != nil {
		return nil, fmt.Errorf("your entry was stored, but the audit trail could not be read to check whether "+
			"somebody else acted at the same time: %w", err)
	}
	isOwn := func(e audit.Entry) bool { return e.ID == id && isOperatorEntry(e) }
	if !slices.ContainsFunc(entries, isOwn) {
		return nil, errors.New("the client's AuditReader does not show what its AuditSink has just stored: " +
			"set both to the same audit table, and don't use a read replica")
	}
	return slices.DeleteFunc(c.recentProposals.merge(s, entries), isOwn), nil
}

// An approval has closed its proposals before their action is carried out, so that nobody who rejects or withdraws one
// from then on is told that the action has been stopped. The zero value approves nothing.
type approval struct {
	id   string // of its audit entry
	by   triage.Actor
	seen proposalCase
	data audit.Proposal
}

// errProposalsChanged wraps ErrNotAllowed so that a skipped dead letter does not hold back the rest of its group.
var errProposalsChanged = fmt.Errorf("%w: the proposals have changed", dedupe.ErrNotAllowed)

const textProposalsChanged = "Nothing was done, because somebody else made or reviewed a proposal at the same time, " +
	"or one has expired. Read the proposals again."

// checkProposalsUnchanged precedes a decision that needs no approval, because a large batch takes long enough for
// somebody to dispute one of its rows. A proposal that is made after this check is outdated by the decision.
func (c *Console) checkProposalsUnchanged(ctx context.Context, seen proposalCase) error {
	now, err := c.loadCase(ctx, seen.subject, seen.rec)
	if err == nil && now.version() != seen.version() {
		return errProposalsChanged
	}
	return err
}

// prepareApprovals must be called once before a request approves the given proposals. It updates the feed, so that
// [Console.approve] also sees an entry that a worker has removed from a history: see [proposalFeed.merge].
func (c *Console) prepareApprovals(ctx context.Context, approved proposalList) error {
	if len(approved) == 0 {
		return nil
	}
	if err := c.recentProposals.read(ctx); err != nil {
		return unreadableProposalsError(err)
	}
	return nil
}

// approve closes the approved proposals, and returns errProposalsChanged if the subject's proposals are no longer those
// that the operator has seen. Carry out the action only if it succeeds, and then call [Console.finishApproval].
func (c *Console) approve(
	ctx context.Context, seen proposalCase, by triage.Actor, approved proposalList,
) (approval, error) {
	if len(approved) == 0 {
		return approval{}, nil
	}
	a := approval{by: by, seen: seen, data: audit.Proposal{Closes: approved.ids(), MessageID: approved[0].MessageID}}
	id, others, err := c.appendProposalEntry(ctx, seen, by, eventApprove, a.data)
	a.id = id
	if err == nil {
		err = c.checkRelated(ctx, seen)
	}
	// The operator may be approving other dead letters with the same key, whose proposals therefore change.
	matters := func(p approvalProposal) bool { return p.competesWith(approved[0]) || p.isRefused() }
	if err == nil && others.current(seen.rec).filter(matters).version() != seen.proposals.filter(matters).version() {
		err = errProposalsChanged
	}
	if err != nil {
		c.undoApproval(ctx, a, eventCancelApproval)
		return approval{}, err
	}
	return a, nil
}

// finishApproval reopens the proposals unless err, the result of their action, shows that it was carried out.
func (c *Console) finishApproval(ctx context.Context, a approval, err error) {
	_, unaudited := errors.AsType[*audit.UnauditedError](err)
	switch {
	case err == nil, unaudited:
	case errors.Is(err, store.ErrConflict), errors.Is(err, dedupe.ErrNotAllowed):
		c.undoApproval(ctx, a, eventCancelApproval)
	default: // A write or a send that failed may still have taken effect.
		c.undoApproval(ctx, a, eventFailApproval)
	}
}

// undoApproval only logs an error. The proposals then stay closed, which is safe, and somebody must propose again.
func (c *Console) undoApproval(ctx context.Context, a approval, event string) {
	if a.id == "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), readTimeout)
	defer cancel()
	a.data.Closes = []string{a.id}
	if _, _, err := c.appendProposalEntry(ctx, a.seen, a.by, event, a.data); err != nil {
		c.cfg.Logger.ErrorContext(ctx, "console: cannot reopen a proposal after its approval failed", "err", err)
	}
}
