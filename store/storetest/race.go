package storetest

import (
	"errors"
	"sync"
	"time"

	"github.com/claimonce/claimonce/store"
)

// A contest is one key that several workers swap concurrently.
type contest struct {
	key         store.Key
	expect      store.Expect
	tries, seen []store.Record
	errs        []error
}

// race first has many workers swap one key, as on a server. Then a few workers swap a few keys repeatedly, because an
// in-process store has under a microsecond between its check and its write. If the store holds no lock for long, two
// processors hit that gap once in a hundred rounds. If it does, a storm widens the gap.
func (p *probe) race(before func(handle, store.Key) store.Expect) {
	const rounds, workers = 6, 16
	hs := p.handles(4)
	for range rounds {
		p.round(hs, workers, 1, before)
	}
	const keys = 4
	p.repeat(1, 100, func() { p.round(hs, len(hs), keys, before) })
	defer p.storm(hs)()
	p.repeat(6, 6, func() { p.round(hs, 2*len(hs), keys, before) })
}

// repeat runs rounds for a while, but no fewer than least. If time stands still, as in a bubble, it runs still rounds.
func (p *probe) repeat(least, still int, round func()) {
	const patience, most = 40 * time.Millisecond, 5000
	begun := time.Now()
	for n := 1; n <= most && len(p.problems()) == 0; n++ {
		round()
		if passed := time.Since(begun); passed >= patience && n >= least || passed == 0 && n >= still {
			return
		}
	}
}

// round has every worker swap every key. Each worker starts with a different key.
func (p *probe) round(hs []handle, workers, keys int, before func(handle, store.Key) store.Expect) {
	contests := make([]contest, keys)
	for i := range contests {
		c := contest{
			key:   newKey(),
			tries: make([]store.Record, workers),
			seen:  make([]store.Record, workers),
			errs:  make([]error, workers),
		}
		c.expect = before(hs[0], c.key)
		for worker := range workers {
			c.tries[worker] = claimed(c.key)
		}
		contests[i] = c
	}
	start := newBarrier(workers)
	var wg sync.WaitGroup
	for worker := range workers {
		wg.Go(func() {
			start.wait()
			for i := range contests {
				c := contests[(i+worker)%keys]
				c.seen[worker], c.errs[worker] = hs[worker%len(hs)].Swap(p.ctx, c.key, c.expect, c.tries[worker])
			}
		})
	}
	wg.Wait()
	for _, c := range contests {
		p.judge(hs[0].load(c.key), c)
	}
}

// judge checks for exactly one winner. Like the ledger, it counts a conflict with the worker's own revision as a win.
func (p *probe) judge(stored store.Record, c contest) {
	var winners []store.Record
	for i, err := range c.errs {
		switch {
		case err == nil, errors.Is(err, store.ErrConflict) && c.seen[i].Revision == c.tries[i].Revision:
			winners = append(winners, c.tries[i])
		case !errors.Is(err, store.ErrConflict):
			p.errorf("concurrent Swap: got error %v, want success or ErrConflict", err)
		}
	}
	if len(winners) != 1 {
		p.errorf("%d of %d concurrent swaps succeeded, want 1", len(winners), len(c.tries))
		return
	}
	if d := diff(stored, winners[0]); d != "" {
		p.errorf("the stored record is not the winner's: %s", d)
	}
	for i, err := range c.errs {
		if errors.Is(err, store.ErrConflict) {
			if d := diff(c.seen[i], winners[0]); d != "" {
				p.errorf("a losing Swap did not return the winner's record: %s", d)
			}
		}
	}
}
