package console

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/claimonce/claimonce/operator"
)

type lettersPage struct {
	At      time.Time
	None    bool // The last look found no dead letter.
	Include operator.Include
	Queues  []queueLetters
}

type queueLetters struct {
	queueState
	ByReason map[string][]letter
	By       string
	Until    time.Time
	FIFO     bool
}

// include treats a failed operation's redrive as the decision that it contains: it releases the record.
func (c *Console) include(p Person) operator.Include {
	return operator.Include{Failed: p.may(Decide) && !c.cfg.SecondPerson, Malformed: true}
}

func (c *Console) showLetters(ctx context.Context, v visit) (page, error) {
	s := c.watcher.look(ctx)
	p := lettersPage{At: s.tried, None: v.form.Has("none"), Include: c.include(v.Person)}
	for _, state := range s.Queues {
		t := c.trays[state.Operation]
		t.mu.Lock()
		q := queueLetters{state, map[string][]letter{}, t.by, t.until, t.batch != nil && t.batch.FIFO}
		for _, l := range t.letters {
			reason := spelled(cmp.Or(l.Reason, "moved by the broker"))
			q.ByReason[reason] = append(q.ByReason[reason], l)
		}
		t.mu.Unlock()
		p.Queues = append(p.Queues, q)
	}
	return page{template: "letters", Title: "Dead letters", Data: p}, nil
}

func (c *Console) previewRedrive(_ context.Context, v visit, t *tray) (page, error) {
	f, err := c.planRedrive(v, t)
	return f.page(http.StatusOK), err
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
		Path: "redrive", Operation: v.form.Get("operation"), Reason: v.field("reason"),
		Title: "Send back to the queue", Button: "Redrive",
	}
	items, err := v.items()
	include := c.include(v.Person)
	for _, l := range t.letters {
		switch {
		case !slices.Contains(items, l.Item):
			continue
		case !l.Goes(include):
			f.Skipped = append(f.Skipped, skipped(l.Record.Key, l.Why))
			continue
		case l.Fate == operator.FateFailed:
			l.Why = "its record is released, and it runs again"
			plan, _ := c.desk.Plan(l.Record, operator.Decision{Verb: operator.VerbRelease}) // The write checks again.
			f.warn(plan.Warning)
		}
		do := func(ctx context.Context, by operator.Actor) outcome { return c.sendBack(ctx, t, l, by, include) }
		f.Ready = append(f.Ready, step{Item: l.Item, Before: l.Record, Then: l.Why, do: do})
	}
	if len(f.Ready)+len(f.Skipped) < len(items) {
		err = statusError{http.StatusConflict, "Some of these dead letters were redriven or handed back. Look again."}
	}
	return f, err
}

func (c *Console) sendBack(ctx context.Context, t *tray, l letter, by operator.Actor, in operator.Include) outcome {
	key := l.Record.Key
	switch rec, err := c.load(ctx, key.StoreID()); {
	case err != nil && !errors.Is(err, operator.ErrNotFound):
		return outcomeOf(key, "", err)
	case rec.Revision != l.Record.Revision:
		return skipped(key, "Its record has changed since the look. Look at the dead letters again.")
	}
	o := outcomeOf(key, "It is back in the queue for a worker to take.", t.batch.Redrive(ctx, l.Letter, by, in))
	if o.Tone != toneBad {
		t.letters = slices.DeleteFunc(t.letters, func(held letter) bool { return held.Item == l.Item })
	}
	if len(t.letters) == 0 {
		c.emptyTray(ctx, t)
	}
	return o
}
