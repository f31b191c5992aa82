package console

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// This file prepares proposals for display, on the overview and on the pages of their subjects.

const textConflict = "None of them can be approved until those that are wrong are withdrawn or rejected. " +
	"Ask the provider again, and treat a pending payment as paid."

// A proposalView is an open proposal as its approver sees it.
type proposalView struct {
	approvalProposal
	InConflict bool         // Another proposal blocks this one.
	Overruled  proposalList // the proposals that speak against this one without blocking it

	// The overview does not set these.
	Shown    string // the version of the operation's proposals, which the approver's form posts back
	Plan     triage.DecisionPlan
	Outdated bool // The record has changed since the proposal was made.
}

// CanBeApproved reports whether a second operator could approve the proposal as it is.
func (p proposalView) CanBeApproved() bool { return !p.Outdated && !p.IsFromEarlierRelease }

type proposalViews []proposalView

func (l proposalList) views() (views proposalViews) {
	for _, p := range l.open() {
		views = append(views, proposalView{
			approvalProposal: p, InConflict: l.blocks(p),
			Overruled: l.against(p).filter(func(other approvalProposal) bool { return !other.isOpen() }),
		})
	}
	return views
}

// ConflictAdvice returns what to do if the proposals conflict, or "".
func (views proposalViews) ConflictAdvice() string {
	if slices.ContainsFunc(views, func(p proposalView) bool { return p.InConflict }) {
		return textConflict
	}
	return ""
}

// proposalViewsOf returns a subject's open proposals, with the consequences of approving them.
func (c *Console) proposalViewsOf(seen proposalCase) proposalViews {
	views := seen.proposals.views()
	for i, p := range views {
		views[i].Shown, views[i].Overruled = seen.version(), slices.Concat(p.Overruled, seen.related)
		switch {
		case seen.subject.Key.ID == "": // There is no record to compare the proposal with.
		case p.Action == triage.ActionRedrive:
			views[i].Outdated = p.Revision != seen.rec.Revision
		default:
			plan, _, err := c.planProposal(seen.rec, p.approvalProposal)
			views[i].Plan, views[i].Outdated = plan, err != nil
		}
	}
	return views
}

// loadForReview reads the subject that a request names. all includes the proposals that its record has overtaken.
func (c *Console) loadForReview(
	ctx context.Context, req authorizedRequest,
) (seen proposalCase, all proposalList, err error) {
	if !c.cfg.Scope.Contains(req.subject().Key) {
		return seen, nil, triage.ErrNotFound
	}
	if seen.subject, all, err = c.loadProposals(ctx, req.subject()); err != nil {
		return seen, nil, err
	}
	if seen.rec, err = c.loadRecord(ctx, seen.subject.Key.StoreID()); errors.Is(err, triage.ErrNotFound) {
		err = nil // A dead letter may have no record.
	}
	seen.proposals = all.current(seen.rec)
	if err == nil && seen.subject.Key.Operation != "" { // A blocked redrive must not prevent its own rejection.
		seen.related, err = c.loadRelated(ctx, seen.subject.Key)
	}
	return seen, all, err
}

// A proposalsPage shows the open proposals for one subject.
type proposalsPage struct {
	store.Record
	Subject   proposalSubject
	Proposals proposalViews
	NeedsKey  bool // The console must be given the key before it can show the record.
}

func (c *Console) showProposals(ctx context.Context, req authorizedRequest) (pageResponse, error) {
	seen, _, err := c.loadForReview(ctx, req)
	if err != nil {
		return pageResponse{}, err
	}
	p := proposalsPage{Record: seen.rec, Subject: seen.subject, Proposals: c.proposalViewsOf(seen)}
	if len(p.Proposals) == 0 {
		return pageResponse{redirectTo: "./?back=" + backClosed}, nil
	}
	if p.Proposals[0].IsKeyless() {
		return pageResponse{template: "proposals", Title: "No key", Data: p}, nil
	}
	p.NeedsKey = p.Subject.Key.ID == ""
	return pageResponse{template: "proposals", Title: p.Subject.Name(), Data: p}, nil
}

// An openProposalsCache shares the overview's proposals among all tabs until the next poll of the backlog.
type openProposalsCache struct {
	mu    sync.Mutex
	poll  int // the number of the poll that views belongs to
	views proposalViews
	err   error
}

// openProposals returns the open proposals of all subjects, oldest first. After an error, the list may be incomplete.
func (c *Console) openProposals(ctx context.Context, s backlogSnapshot) (proposalViews, error) {
	if !c.cfg.RequireApproval {
		return nil, nil
	}
	cache := &c.overviewProposals
	cache.mu.Lock()
	defer cache.mu.Unlock()
	if cache.poll < s.number {
		cache.poll = s.number
		cache.views, cache.err = c.listOpenProposals(ctx, s)
	}
	return cache.views, cache.err
}

func (c *Console) listOpenProposals(ctx context.Context, s backlogSnapshot) (proposalViews, error) {
	ctx, cancel := context.WithTimeout(ctx, backlogTimeout)
	defer cancel()
	err := c.recentProposals.read(ctx)
	subjects := c.recentProposals.subjectsWithOpenProposals()
	c.learnKeys(subjects, s.waiting)
	views := slices.Concat(readConcurrently(subjects, func(subject proposalSubject) proposalViews {
		return c.overviewProposalsOf(ctx, c.withKnownKey(subject), s.rows).views()
	})...)
	slices.SortStableFunc(views, func(a, b proposalView) int {
		return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.Subject.Name(), b.Subject.Name()))
	})
	return views, err
}

// learnKeys remembers the keys of the subjects that are among the listed records.
func (c *Console) learnKeys(subjects []proposalSubject, listed []store.Record) {
	isUnknown := map[string]bool{}
	for _, s := range subjects {
		if c.withKnownKey(s).Key.ID == "" {
			isUnknown[s.KeyHash] = true
		}
	}
	for i := 0; i < len(listed) && len(isUnknown) > 0; i++ {
		if hash := listed[i].Key.Hash(); isUnknown[hash] {
			c.keysByHash.put(hash, listed[i].Key)
			delete(isUnknown, hash)
		}
	}
}

// overviewProposalsOf returns a subject's proposals. They stay if its history or its record cannot be read.
func (c *Console) overviewProposalsOf(ctx context.Context, s proposalSubject, rows []recordRow) proposalList {
	cached := c.recentProposals.merge(s, nil)
	if s.Key.ID == "" && !slices.ContainsFunc(proposalsIn(s, cached), approvalProposal.IsKeyless) {
		s, _, _ = c.loadProposals(ctx, s) // The workers' entries may have the key.
	}
	open := proposalsIn(s, cached).open()
	isUnfinished := func(row recordRow) bool { return row.Key == s.Key && row.State != store.StateCompleted }
	if slices.ContainsFunc(rows, isUnfinished) {
		return open
	}
	rec, _ := c.loadRecord(ctx, s.Key.StoreID())
	return open.current(rec)
}
