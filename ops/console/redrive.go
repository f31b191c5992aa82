package console

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/store"
)

const redriveTitle = "Send back to the queue"

func (c *Console) previewRedrive(_ context.Context, v visit, t *tray) (page, error) {
	f, err := c.planRedrive(v, t)
	return f.page(http.StatusOK), err
}

// findLetter previews the redrive of one operation's dead letters. It looks for them unless the tray has them already.
func (c *Console) findLetter(ctx context.Context, v visit) (page, error) {
	rec, err := c.load(ctx, v.form.Get("id"))
	if err != nil {
		return page{}, err
	}
	t := c.trayOf(rec.Key.Operation)
	if t == nil {
		return page{}, noSuchQueue()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	current := func(l letter) bool { return l.Record.Key == rec.Key && l.Record.Revision == rec.Revision }
	if !slices.ContainsFunc(t.letters, current) {
		if err := c.fill(ctx, v, t, rec.Key.StoreID()); err != nil {
			return page{}, err
		}
	}
	v.form.Del("item")
	for _, l := range t.letters {
		if l.mayBelongTo(rec.Key) {
			v.form.Add("item", l.Item)
		}
	}
	if !v.form.Has("item") {
		return page{location: linkTo(rec.Key) + "&no-letter"}, nil
	}
	return c.previewRedrive(ctx, v, t)
}

// mayBelongTo accepts a letter whose operation is not known. Its preview says so, and warns.
func (l letter) mayBelongTo(key store.Key) bool {
	if l.Unplaced() {
		key.Operation = ""
	}
	return l.Record.Key == key
}

func (c *Console) redrive(ctx context.Context, v visit, t *tray) (page, error) {
	f, err := c.planRedrive(v, t)
	if err != nil {
		return page{}, err
	}
	return c.carryOut(ctx, v, f), nil
}

// planRedrive follows the batch's order, not the form's.
func (c *Console) planRedrive(v visit, t *tray) (confirmation, error) {
	f := confirmation{
		Path: "redrive", Queue: t.queue, Reason: v.field("reason"),
		Title: redriveTitle, Button: "Redrive", Harmless: true,
	}
	items, err := v.items()
	for _, l := range t.letters {
		switch {
		case !slices.Contains(items, l.Item):
		case !l.CanGo():
			f.Skipped = append(f.Skipped, skipped(l.Record.Key, sentence(l.Why)))
		default:
			c.addRedrive(&f, v.Person, t, l)
		}
	}
	if len(f.Ready)+len(f.Skipped) < len(items) {
		err = statusError{http.StatusConflict, "Some of these dead letters were redriven or handed back. Look again."}
	}
	return f, err
}

// addRedrive adds a plain redrive, a proposal, or the approval of another person's proposal.
func (c *Console) addRedrive(f *confirmation, who Person, t *tray, l letter) {
	s := rowAction{Item: l.Item, Before: l.Record, Then: l.Why}
	s.do = func(ctx context.Context, by admin.Actor) outcome { return c.sendBack(ctx, t, l, by) }
	if l.Fate == admin.FateInvalid && l.Condition != "" {
		s.Then = admin.ThenAsksItsFinder
	}
	if l.To != t.batch.Queue { // There are several topics.
		s.Then = "it goes to " + l.To + "; " + s.Then
	}
	f.warn(l.Condition)
	f.Harmless = f.Harmless && l.Harmless()
	if l.NeedsWarning() {
		f.warn("This can take effect twice. Ask the provider first whether an earlier attempt took effect.")
	}
	switch p, send := c.proposalFor(l), s.do; {
	case !c.cfg.SecondPerson || !l.CanPayAgain:
	case p != nil && !p.isBy(who) && who.may(Decide):
		f.Button = "Approve and redrive"
		s.Then = "You approve the proposal of " + p.By.Name + ". " + sentence(s.Then)
		s.do = func(ctx context.Context, by admin.Actor) outcome {
			by.Reason += " (" + p.credit() + ")"
			return send(ctx, by)
		}
	default:
		f.Button = "Propose"
		s.Then = "A second person must approve. " + sentence(s.Then)
		s.do = func(ctx context.Context, by admin.Actor) outcome {
			return c.propose(ctx, l.proposalID(), proposal{
				Decision: admin.Decision{Verb: admin.VerbRedrive, By: by},
				Plan:     admin.Plan{Before: l.Record}, Title: redriveTitle,
			})
		}
	}
	f.Ready = append(f.Ready, s)
}

// proposalID stays the same in a later look, so the second person need not answer while the letters are held.
func (l letter) proposalID() string { return l.Record.Key.Hash() + " " + l.Message.ID }

// proposalFor returns the open proposal to redrive this letter with the record that it has now, or nil.
func (c *Console) proposalFor(l letter) *proposal {
	p, _ := c.proposals.get(l.proposalID())
	if p.over() || p.Before.Key != l.Record.Key || p.Before.Revision != l.Record.Revision {
		return nil
	}
	return &p
}

func (c *Console) sendBack(ctx context.Context, t *tray, l letter, by admin.Actor) outcome {
	key := l.Record.Key
	changed := skipped(key, "Its record has changed since the look. Look at the dead letters again.")
	switch rec, err := c.load(ctx, key.StoreID()); {
	case err != nil && !errors.Is(err, admin.ErrNotFound):
		return outcomeOf(key, "", err)
	case rec.Revision != l.Record.Revision:
		return changed
	}
	err := t.batch.Redrive(ctx, l.Letter, by, admin.Include{Invalid: true})
	if errors.Is(err, store.ErrConflict) {
		return changed
	}
	o := outcomeOf(key, "It is back in the queue for a worker to take.", err)
	if o.Tone != toneBad {
		t.letters = slices.DeleteFunc(t.letters, func(held letter) bool { return held.Item == l.Item })
		if p := c.proposalFor(l); p != nil {
			p.answered.Store(true)
		}
	}
	if len(t.letters) == 0 {
		if err := t.handBack(ctx); err != nil {
			o.label = label{"Error", toneBad}
			o.Detail += " But the redrive did not end cleanly: " + err.Error()
		}
	}
	return o
}
