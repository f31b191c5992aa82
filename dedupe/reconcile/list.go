package reconcile

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

const (
	// listPage is how many keys of the list are asked for at a time.
	listPage = 100
	// listLooks is roughly how many listed records one pass loads. A longer list takes several passes.
	listLooks = 1000
	// samePage is how often a failing page is tried before it is skipped.
	samePage = 3
	// foreignPatience is how long a record may wait for another source before it counts as left to people.
	// That source may have been renamed or shut down.
	foreignPatience = time.Hour
)

// found is called for each record that may need work. An error ends the search.
type found func(key dedupe.Key) error

// list reads the attention list from page on, and passes this operation's due records to f. It returns the page to
// continue with, or "" at the end.
func (r *Runner) list(ctx context.Context, page string, looks int, f found, t *tally) (string, error) {
	if page == "" {
		*t = tally{}
	}
	for {
		got, err := r.ledger.List(ctx, store.Query{Attention: true, Page: page, Limit: listPage})
		if err != nil {
			return page, err
		}
		for _, rec := range got.Records {
			if rec.Key.Operation != r.operation {
				continue
			}
			left := r.rest.has(listed(rec))
			t.add(rec.AttentionAt, left && !r.mayGetItsAnswer(rec), r.rest.has(unknown(rec)))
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

// mayGetItsAnswer reports whether a listed record is probably in the hands of another source's runner.
func (r *Runner) mayGetItsAnswer(rec store.Record) bool {
	return r.rest.has(foreign(rec)) && r.ledger.Now().Sub(rec.AttentionAt) < foreignPatience
}

func (r *Runner) listLoop(ctx context.Context, f found) {
	page, failed, count := "", 0, tally{}
	r.repeat(ctx, 0, func() (time.Duration, error) {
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
		return r.tuning.ListEvery, err
	})
}

// repeat calls search until ctx ends, with the pauses that search returns. It reports errors and carries on.
func (r *Runner) repeat(ctx context.Context, first time.Duration, search func() (time.Duration, error)) {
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
			r.report(ctx, Event{Kind: KindError, Key: dedupe.Key{Operation: r.operation}, Err: err})
		}
		t.Reset(pause)
	}
}
