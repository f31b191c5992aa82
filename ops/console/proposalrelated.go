package console

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// A dead letter with a key but no operation name is nameless. Its proposals have a history of their own, although it
// may belong to any operation with that key. This file reads the related histories, in both directions, because a
// proposal in either can report a payment.

// hidesNamelessDeadLetters is true for a shared console that is scoped to one operation, because a nameless dead letter
// may belong to another.
func (c *Console) hidesNamelessDeadLetters() bool {
	return c.cfg.Scope.Operation != "" && c.mayBeRemote()
}

// loadRelated returns the proposals in the key's other histories that speak against an action on it. It returns an
// error if one of them blocks the redrive of a nameless dead letter.
func (c *Console) loadRelated(ctx context.Context, key store.Key) (proposalList, error) {
	switch {
	case !c.cfg.RequireApproval || key.ID == "":
		return nil, nil
	case key.Operation == "":
		return c.loadRelatedToNameless(ctx, key)
	case c.hidesNamelessDeadLetters():
		return nil, nil
	}
	key.Operation = ""
	_, proposals, err := c.loadProposals(ctx, subjectOfKey(key))
	// A later approval doesn't clear an objection, because the trail cannot show that a nameless dead letter was sent.
	return proposals.filter(approvalProposal.isObjection), err
}

func (c *Console) loadRelatedToNameless(ctx context.Context, key store.Key) (all proposalList, _ error) {
	var operations []string
	for _, dlq := range c.dlqBatches {
		operations = append(operations, dlq.routing.Operations...)
	}
	for _, key.Operation = range slices.Compact(slices.Sorted(slices.Values(operations))) {
		_, proposals, err := c.loadProposals(ctx, subjectOfKey(key))
		if err == nil && len(proposals) > 0 { // Another operation's unreadable record must not block the redrive.
			var rec store.Record
			rec, err = c.loadRecord(ctx, key.StoreID())
			proposals = proposals.current(rec)
		}
		if err != nil && !errors.Is(err, triage.ErrNotFound) {
			return nil, err
		}
		if proposals.blocks(approvalProposal{Action: triage.ActionRedrive}) {
			return nil, fmt.Errorf("%w: the dead letter may belong to the %s operation with the same key, "+
				"so review that operation's proposals first", dedupe.ErrNotAllowed, key.Operation)
		}
		all = append(all, proposals...)
	}
	return all.filter(func(p approvalProposal) bool { return p.Action != triage.ActionRedrive || p.isObjection() }), nil
}

// isObjection reports whether p was refused, perhaps because of a payment, or its approval has left a doubt.
func (p approvalProposal) isObjection() bool { return p.isRefused() || p.Doubt() != "" }

// checkRelated returns errProposalsChanged if a related proposal says something that the operator has not seen. One
// that has gone doesn't matter, because the operator may have approved it earlier in the same batch.
func (c *Console) checkRelated(ctx context.Context, seen proposalCase) error {
	related, err := c.loadRelated(ctx, seen.subject.Key)
	isNew := func(p approvalProposal) bool {
		old, ok := seen.related.find(p.ID)
		return !ok || old.closing != p.closing || old.failures != p.failures
	}
	if slices.ContainsFunc(related, isNew) {
		return errProposalsChanged
	}
	return err
}
