package console

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/store"
)

type operationPage struct {
	store.Record
	Status   label
	Advice   admin.Advice
	HasQueue bool
	NoLetter bool // The person looked for its dead letter, and none arrived.
	Ask      bool // Only the provider knows the outcome.
	Steps    []admin.Step
	Open     *admin.Step // the interrupted step
	Story    story
	Links    []Link
	Proposal *proposal
	Shown    *dedupe.Result // the stored result, if the person asked for it
}

// HalfDone says whether the page needs that badge beside its Status.
func (o operationPage) HalfDone() bool {
	return o.Record.HalfDone() && o.Advice.Cause != admin.CauseHalfDone
}

// Recovery names the recovery of the last claim.
func (o operationPage) Recovery() string { return admin.Recovery(o.Record) }

// HasResult says whether the page hides anything that needs [SeeResults]. A person's completion leaves only ids.
func (o operationPage) HasResult() bool {
	hasID := func(m store.Step) bool { return m.ProviderID != "" }
	return o.Result != nil || o.State == store.StateCompleted && slices.ContainsFunc(o.Record.Steps, hasID)
}

// load reads the record that a store id names.
func (c *Console) load(ctx context.Context, id string) (store.Record, error) {
	key, err := store.ParseStoreID(id)
	if err != nil || key.ID == "" || !c.cfg.Scope.Has(key) {
		return store.Record{Key: key}, admin.ErrNotFound
	}
	rec, err := c.client.Load(ctx, key)
	if err != nil {
		return store.Record{Key: key}, err
	}
	c.keys.put(key.Hash(), key)
	c.watcher.remember(rec)
	return rec, nil
}

func (c *Console) showOperation(ctx context.Context, v visit) (page, error) {
	rec, err := c.load(ctx, v.form.Get("id"))
	if err != nil {
		return page{}, err
	}
	o := c.describeOperation(ctx, rec)
	o.NoLetter = v.form.Has("no-letter")
	return o.page(), nil
}

func (c *Console) showResult(ctx context.Context, v visit) (page, error) {
	rec, err := c.load(ctx, v.form.Get("id"))
	if err != nil {
		return page{}, err
	}
	if err := c.client.Announce(ctx, admin.Actor{Name: v.Name}, eventViewResult, rec); err != nil {
		return page{}, err
	}
	result, err := c.client.Result(ctx, rec)
	if err != nil {
		return page{}, err
	}
	o := c.describeOperation(ctx, rec)
	o.Shown = &result
	copy(o.Steps, c.client.StepsWithIDs(rec)) // The record's own steps come first.
	return o.page(), nil
}

func (c *Console) describeOperation(ctx context.Context, rec store.Record) operationPage {
	o := operationPage{Record: rec, Advice: c.client.Advise(rec), Story: c.storyOf(ctx, rec)}
	o.Ask = len(o.Advice.Choices) > 0 && (rec.State == store.StateUnknown || rec.State == store.StateInProgress ||
		admin.DoubtIsOpen(rec))
	o.Status = c.statusLabel(rec)
	o.Steps = c.client.Steps(rec)
	o.HasQueue = c.trayOf(rec.Key.Operation) != nil
	o.Steps = append(o.Steps, droppedSteps(rec, o.Story.Events)...)
	o.Retry.Attempt = max(o.Retry.Attempt, o.Story.Attempts) // The record's count starts again when a retry is allowed.
	if i := slices.IndexFunc(o.Steps, func(s admin.Step) bool { return s.Interrupted }); i >= 0 {
		o.Open = &o.Steps[i]
	}
	if c.cfg.Links != nil {
		o.Links = c.cfg.Links(rec)
	}
	if p, _ := c.proposals.get(rec.Key.Hash()); !p.over() {
		o.Proposal = &p
	}
	return o
}

func (o operationPage) page() page { return page{template: "operation", Title: o.Key.ID, Data: o} }

// A historyPage tells the story of an operation whose record the console cannot read.
type historyPage struct {
	dedupe.Key // without an ID if the console knows only the hash
	KeyHash    string
	Badge      label
	Story      story
}

// showHistory leads to the operation's own page if it can. Otherwise it shows what the audit trail knows.
func (c *Console) showHistory(ctx context.Context, v visit) (page, error) {
	h := historyPage{KeyHash: v.field("hash")}
	h.Tenant = v.form.Get("tenant")
	h.Operation = v.form.Get("operation")
	if c.cfg.Client.AuditReader == nil || h.KeyHash == "" || !c.cfg.Scope.Has(h.Key) {
		return page{}, admin.ErrNotFound
	}
	entries, err := c.cfg.Client.AuditReader.HistoryByHash(ctx, h.Tenant, h.Operation, h.KeyHash)
	if err != nil || len(entries) == 0 {
		return page{}, cmp.Or(err, admin.ErrNotFound)
	}
	known, _ := c.keys.get(h.KeyHash)
	var state string
	for _, e := range entries {
		h.ID = cmp.Or(h.ID, e.Key, known.ID)
		_, hasState := store.ParseState(e.To) // The marker of a missing entry has none.
		// A later entry in the same state, such as that of a duplicate, does not repeat the note of a decline.
		if hasState && (e.To != state || entryOutcome(e) == outcomeDeclined) {
			state = e.To
			h.Badge = outcomeLabel(entryOutcome(e))
		}
	}
	if h.ID == "" {
		for _, rec := range c.watcher.look(ctx).waiting {
			if rec.Key.Hash() == h.KeyHash {
				h.ID = rec.Key.ID
			}
		}
	}
	if _, err := c.load(ctx, h.StoreID()); !errors.Is(err, admin.ErrNotFound) {
		return page{location: linkTo(h.Key)}, err
	}
	h.Story.tell(entries)
	h.Story.arrange()
	return page{template: "history", Title: cmp.Or(h.ID, "hash:"+h.KeyHash), Data: h}, nil
}
