package console

import (
	"context"
	"net/http"
	"slices"

	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

type letterPage struct {
	letter
	Queue    string
	Status   label // of its record, if it has one
	CanGo    bool
	Withheld bool     // The letter may be from outside the scope.
	Content  *content // set only if the person asked for it
}

// heldLetter describes the letter that the form names. It makes no call.
func (c *Console) heldLetter(v visit, t *tray) (letterPage, error) {
	i := slices.IndexFunc(t.letters, func(l letter) bool { return l.Item == v.form.Get("item") })
	if i < 0 {
		return letterPage{}, statusError{http.StatusNotFound, "This letter was redriven or handed back. Look again."}
	}
	l := t.letters[i]
	p := letterPage{letter: l, Queue: t.queue, CanGo: l.Goes(c.include(v.Person))}
	if l.Record.State != store.StateAbsent {
		p.Status = c.statusLabel(l.Record)
	}
	// A forged identity, or a key that two tenants both use, can put a stranger's letter into a scope. Without Hosts
	// the console serves this machine, whose user has chosen the operation's queue.
	scope := c.cfg.Scope
	p.Withheld = !l.Proven && (scope.Tenant != "" || scope.Operation != "" && len(c.cfg.Hosts) > 0)
	return p, nil
}

func (p letterPage) page() page { return page{template: "letter", Title: "Dead letter", Data: p} }

func (c *Console) showLetter(_ context.Context, v visit, t *tray) (page, error) {
	p, err := c.heldLetter(v, t)
	return p.page(), err
}

func (c *Console) showBody(ctx context.Context, v visit, t *tray) (page, error) {
	p, err := c.heldLetter(v, t)
	if err != nil {
		return page{}, err
	}
	if p.Withheld {
		return page{}, statusError{http.StatusForbidden, "This letter may belong to somebody else."}
	}
	by := operator.Actor{Name: v.Name, Reason: "message " + p.Message.ID} // A letter without a key has no other name.
	if err := c.desk.Announce(ctx, by, eventViewBody, p.Record); err != nil {
		return page{}, err
	}
	p.Content = contentOf(p.Letter)
	return p.page(), nil
}
