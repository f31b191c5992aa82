package storetest

import (
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/store"
)

func workerRules() []storeRule {
	return []storeRule{
		{"strong read", "Load is strongly consistent: it sees the writes of every other handle.", strongRead},
		{
			"many keys at a time",
			"Per key, Swap is linearizable: a write to one key never undoes a write to another, " +
				"however many are written at a time.",
			manyKeys,
		},
		{
			"one winner of a claim",
			"Per key, Swap is linearizable: one concurrent claim wins, and the others get the winner's record.",
			claimRace,
		},
		{
			"one winner at a revision",
			"Per key, Swap is linearizable: one concurrent write at a revision wins, " +
				"and the others get the winner's record.",
			revisionRace,
		},
		{
			"one winner of an expired key",
			"Per key, Swap is linearizable: one concurrent claim of an expired key wins, " +
				"and the others get the winner's record.",
			expiredRace,
		},
	}
}

func strongRead(p *probe) {
	const rounds = 30
	hs := p.handles(3)
	rec := completed(newKey(), noon())
	for i := range rounds {
		writer, reader, third := hs[i%3], hs[(i+1)%3], hs[(i+2)%3]
		if i%10 == 0 {
			rec = completed(newKey(), noon())
			writer.swap(store.AbsentAt(noon()), rec)
		} else {
			changed := completed(rec.Key, noon())
			writer.swap(store.AtRevision(rec.Revision), changed)
			rec = changed
		}
		reader.stored("as the reader sees it", rec.Key, rec)
		third.conflict("as a loser sees it", store.AtRevision(newRevision()), next(rec), rec)
		reader.stored("as the reader sees it again", rec.Key, rec)
	}
}

func claimRace(p *probe) {
	p.race(func(handle, store.Key) store.Expect { return store.AbsentAt(noon()) })
}

func revisionRace(p *probe) {
	p.race(func(h handle, key store.Key) store.Expect {
		rec := claimed(key)
		h.swap(store.AbsentAt(noon()), rec)
		return store.AtRevision(rec.Revision)
	})
}

func expiredRace(p *probe) {
	p.race(func(h handle, key store.Key) store.Expect {
		h.swap(store.AbsentAt(longAgo()), completed(key, noon()))
		return store.AbsentAt(noon())
	})
}

// A contest is one key that several workers swap concurrently.
type contest struct {
	key         store.Key
	expect      store.Expect
	tries, seen []store.Record
	errs        []error
}

// race first has many workers swap one key, as on a server. Then a few workers swap a few keys repeatedly, because an
// in-process store has under a microsecond between its check and its write. If the store holds no lock for long, two
// processors hit that gap once in a hundred rounds. If it does, background loads widen the gap.
func (p *probe) race(before func(handle, store.Key) store.Expect) {
	const rounds, workers = 6, 16
	hs := p.handles(4)
	for range rounds {
		p.round(hs, workers, 1, before)
	}
	const keys, quietRounds, loadedRounds = 4, 100, 6
	p.repeat(1, quietRounds, func() { p.round(hs, len(hs), keys, before) })
	defer p.loadInBackground(hs)()
	p.repeat(loadedRounds, loadedRounds, func() { p.round(hs, 2*len(hs), keys, before) })
}

// repeat runs rounds for a while, but no fewer than least. In fake time, which stands still, it runs inFakeTime rounds.
func (p *probe) repeat(least, inFakeTime int, round func()) {
	const patience, most = 40 * time.Millisecond, 5000
	begun := time.Now()
	for n := 1; n <= most && len(p.problems()) == 0; n++ {
		round()
		if passed := time.Since(begun); passed >= patience && n >= least || passed == 0 && n >= inFakeTime {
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

// A barrier releases workers at the same moment. Closing a channel would wake them one by one, too far apart to hit the
// gap between a store's check and its write. Workers must not block before they wait.
type barrier struct {
	workers, spins int
	arrived        atomic.Int64
}

func newBarrier(workers int) *barrier {
	b := &barrier{workers: workers}
	if workers <= runtime.GOMAXPROCS(0) {
		b.spins = 1000 // each worker can have its own processor
	}
	return b
}

func (b *barrier) wait() {
	b.arrived.Add(1)
	for spins := 0; int(b.arrived.Load()) < b.workers; spins++ {
		if spins >= b.spins {
			runtime.Gosched()
		}
	}
}

// loadInBackground loads a large record through all handles until stop is called. If an in-process store locks once to
// check and again to write, the waiting loads widen the gap, even on one processor.
func (p *probe) loadInBackground(hs []handle) (stop func()) {
	rec := completed(newKey(), noon())
	rec.Result.Body = noise(64 << 10) // copying this under the lock makes others queue up
	hs[0].swap(store.AbsentAt(noon()), rec)
	var over atomic.Bool
	var wg sync.WaitGroup
	for _, h := range hs {
		wg.Go(func() {
			for !over.Load() {
				if _, err := h.Load(p.ctx, rec.Key); err != nil {
					return // other rules check Load
				}
			}
		})
	}
	return func() {
		over.Store(true)
		wg.Wait()
	}
}

// manyKeys has concurrent workers create their own keys and then update them. It catches stores that lose writes by
// rewriting a whole page, file or cache along with one key.
func manyKeys(p *probe) {
	const workers, each = 16, 12
	hs := p.handles(4)
	recs := make([]store.Record, workers*each)
	expect := make([]store.Expect, len(recs))
	for i := range recs {
		recs[i] = claimed(newKey())
		expect[i] = store.AbsentAt(noon())
	}
	p.atOnce(hs, workers, recs, expect)
	for i, rec := range recs {
		recs[i] = completed(rec.Key, noon())
		expect[i] = store.AtRevision(rec.Revision)
	}
	p.atOnce(hs, workers, recs, expect)
}

// atOnce has the workers write the records concurrently, and then checks each record.
func (p *probe) atOnce(hs []handle, workers int, recs []store.Record, expect []store.Expect) {
	start := newBarrier(workers)
	var wg sync.WaitGroup
	for worker := range workers {
		wg.Go(func() {
			start.wait()
			for i := worker; i < len(recs); i += workers {
				if _, err := hs[worker%len(hs)].Swap(p.ctx, recs[i].Key, expect[i], recs[i]); err != nil {
					p.errorf("Swap expecting %s, one of many keys at a time: got error %q, want success",
						expectation(expect[i]), err)
				}
			}
		})
	}
	wg.Wait()
	for i, rec := range recs {
		hs[i%len(hs)].stored("one of many keys that were written at a time", rec.Key, rec)
	}
}
