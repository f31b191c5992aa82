package reconcile

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

const (
	// listPage is how many keys of the list are asked for at a time.
	listPage = 100
	// listLooks is how many records of the list are looked at in one pass, about: a longer list is gone through in several.
	listLooks = 1000
	// samePage is how often a page that fails is tried again before it is passed over.
	samePage = 3
)

// found is called with each record that may have to be worked on; an error of it ends the search.
type found func(key dedupe.Key) error

// list reads the list of what needs attention, of all operations, and picks this one's. It begins at a page and gives the one to go on
// with: "" at the end of the list. Of what is left to people, nothing is read.
func (r *Runner) list(ctx context.Context, page string, looks int, f found, t *tally) (string, error) {
	if page == "" {
		*t = tally{}
	}
	for {
		got, err := r.ledger.List(ctx, dedupe.Query{Attention: true, Page: page, Limit: listPage})
		if err != nil {
			return page, err
		}
		for _, rec := range got.Records {
			if rec.Key.Operation != r.operation {
				continue
			}
			left := r.rest.has(listed(rec))
			t.add(rec.AttentionAt, left, r.rest.has(unknown(rec)))
			if left || r.agenda.later(rec, time.Now()) {
				continue
			}
			looks--
			if err := f(rec.Key); err != nil {
				return page, err
			}
		}
		if page = got.Next; page == "" {
			r.listRead(t)
			return page, nil
		}
		if looks <= 0 {
			return page, nil
		}
	}
}

func (r *Runner) listAlways(ctx context.Context, f found) {
	page, failed, count := "", 0, tally{}
	r.always(ctx, 0, func() (time.Duration, error) {
		err := contained(func() (err error) {
			page, err = r.list(ctx, page, listLooks, f, &count)
			return err
		})
		if failed++; err == nil {
			failed = 0
		}
		if failed >= samePage {
			page, failed = "", 0
		}
		return r.cfg.Every, err
	})
}

// always searches now and again, with the pauses that search gives. What goes wrong is told each time: hints still work, and a set-up may
// be mended.
func (r *Runner) always(ctx context.Context, first time.Duration, search func() (time.Duration, error)) {
	t := time.NewTimer(first)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		pause, err := search()
		if err != nil && ctx.Err() == nil {
			r.tell(ctx, Event{Kind: KindError, Key: dedupe.Key{Operation: r.operation}, Err: err})
		}
		t.Reset(pause)
	}
}
