package reconcile_test

import (
	"context"
	"sync"

	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store"
)

// counts are the totals of a runner's events.
type counts struct {
	Completed, Found, Retryable int64 // the kinds of KindResolved
	StillUnknown, Hung, HungNow int64 // each is a part of the one before
	Discarded, GivenUp, Listed  int64
	Dispatched, NotSent, Errors int64
}

// A runner remembers its events.
type runner struct {
	*reconcile.Runner

	mu     sync.Mutex
	events []reconcile.Event
}

func (r *runner) observe(e reconcile.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, e)
}

func (r *runner) Counts() counts {
	c, _ := r.countsFrom(0)
	c.HungNow = r.Backlog().HungQuestions
	return c
}

func (r *runner) RunOnce(ctx context.Context) (counts, error) {
	_, before := r.countsFrom(0)
	err := r.Runner.RunOnce(ctx)
	c, _ := r.countsFrom(before)
	c.HungNow = r.Backlog().HungQuestions
	return c, err
}

func (r *runner) countsFrom(first int) (c counts, next int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	of := map[reconcile.Kind]*int64{
		reconcile.KindResolved: &c.Retryable, reconcile.KindStillUnknown: &c.StillUnknown, reconcile.KindHung: &c.Hung,
		reconcile.KindDiscarded: &c.Discarded, reconcile.KindGivenUp: &c.GivenUp, reconcile.KindListed: &c.Listed,
		reconcile.KindDispatched: &c.Dispatched, reconcile.KindNotSent: &c.NotSent, reconcile.KindError: &c.Errors,
		reconcile.KindScanLate: new(int64),
	}
	for _, e := range r.events[first:] {
		switch resolved := e.Kind == reconcile.KindResolved; {
		case resolved && e.State == store.StateCompleted:
			c.Completed++
		case resolved && e.Found:
			c.Found++
		default:
			*of[e.Kind]++
		}
	}
	c.StillUnknown += c.Hung
	return c, len(r.events)
}
