package storetest

import (
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/store"
)

func concurrencyRules() []storeRule {
	return []storeRule{
		{"strong read", "Load is strongly consistent: it sees the writes of every other handle.", testStrongRead},
		{
			"many keys at a time",
			"Per key, CompareAndSwap is linearizable: a write to one key never undoes a write to another, " +
				"no matter how many keys are written concurrently.",
			testConcurrentKeys,
		},
		{
			"one winner of a claim",
			"Per key, CompareAndSwap is linearizable: one concurrent claim wins, " +
				"and the others get the winner's record.",
			testClaimRace,
		},
		{
			"one winner at a revision",
			"Per key, CompareAndSwap is linearizable: one concurrent write at a revision wins, " +
				"and the others get the winner's record.",
			testRevisionRace,
		},
		{
			"one winner of an expired key",
			"Per key, CompareAndSwap is linearizable: one concurrent claim of an expired key wins, " +
				"and the others get the winner's record.",
			testExpiredRace,
		},
	}
}

func testStrongRead(p *ruleTester) {
	const rounds = 30
	hs := p.openStoreHandles(3)
	rec := completedRecord(newKey(), fixedTime())
	for i := range rounds {
		writer, reader, third := hs[i%3], hs[(i+1)%3], hs[(i+2)%3]
		if i%10 == 0 {
			rec = completedRecord(newKey(), fixedTime())
			writer.mustSwap(store.AbsentAt(fixedTime()), rec)
		} else {
			changed := completedRecord(rec.Key, fixedTime())
			writer.mustSwap(store.AtRevision(rec.Revision), changed)
			rec = changed
		}
		reader.wantStored("read through another handle", rec.Key, rec)
		third.wantConflict("conflict on a third handle", store.AtRevision(newRevision()), successorRecord(rec), rec)
		reader.wantStored("second read through another handle", rec.Key, rec)
	}
}

func testClaimRace(p *ruleTester) {
	p.runRace(func(assertingStore, store.Key) store.Precondition { return store.AbsentAt(fixedTime()) })
}

func testRevisionRace(p *ruleTester) {
	p.runRace(func(h assertingStore, key store.Key) store.Precondition {
		rec := claimedRecord(key)
		h.mustSwap(store.AbsentAt(fixedTime()), rec)
		return store.AtRevision(rec.Revision)
	})
}

func testExpiredRace(p *ruleTester) {
	p.runRace(func(h assertingStore, key store.Key) store.Precondition {
		h.mustSwap(store.AbsentAt(expiryIgnoredByTTL()), completedRecord(key, fixedTime()))
		return store.AbsentAt(fixedTime())
	})
}

// A contendedKey is one key that several workers swap concurrently.
type contendedKey struct {
	key                store.Key
	precondition       store.Precondition
	proposed, returned []store.Record
	errs               []error
}

// runRace detects a store whose check and write are not atomic, which would let two workers claim the same key. For a
// database server, a few rounds with many workers are enough. For an in-process store, the gap between the check and
// the write is under a microsecond, and only about one round in a hundred hits it. runRace therefore also runs many
// short rounds, followed by some with background reads, which widen the gap if the store releases its lock in between.
func (r *ruleTester) runRace(before func(assertingStore, store.Key) store.Precondition) {
	const rounds, workers = 6, 16
	hs := r.openStoreHandles(4)
	for range rounds {
		r.runRaceRound(hs, workers, 1, before)
	}
	const keys, quietRounds, loadedRounds = 4, 100, 6
	r.repeatRounds(1, quietRounds, func() { r.runRaceRound(hs, len(hs), keys, before) })
	defer r.loadInBackground(hs)()
	r.repeatRounds(loadedRounds, loadedRounds, func() { r.runRaceRound(hs, 2*len(hs), keys, before) })
}

// repeatRounds calls round repeatedly for a short time; least is the minimum number of rounds. Under testing/synctest,
// where the clock does not advance during a round, it runs inFakeTime rounds instead.
func (r *ruleTester) repeatRounds(least, inFakeTime int, round func()) {
	const patience, most = 40 * time.Millisecond, 5000
	started := time.Now()
	for n := 1; n <= most && len(r.problems()) == 0; n++ {
		round()
		if passed := time.Since(started); passed >= patience && n >= least || passed == 0 && n >= inFakeTime {
			return
		}
	}
}

// runRaceRound has every worker swap every key. Each worker starts with a different key.
func (r *ruleTester) runRaceRound(
	hs []assertingStore, workers, keys int, before func(assertingStore, store.Key) store.Precondition,
) {
	contests := make([]contendedKey, keys)
	for i := range contests {
		c := contendedKey{
			key:      newKey(),
			proposed: make([]store.Record, workers),
			returned: make([]store.Record, workers),
			errs:     make([]error, workers),
		}
		c.precondition = before(hs[0], c.key)
		for worker := range workers {
			c.proposed[worker] = claimedRecord(c.key)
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
				c.returned[worker], c.errs[worker] = hs[worker%len(hs)].CompareAndSwap(r.ctx, c.key, c.precondition,
					c.proposed[worker])
			}
		})
	}
	wg.Wait()
	for _, c := range contests {
		r.wantOneWinner(hs[0].mustLoad(c.key), c)
	}
}

// wantOneWinner checks that exactly one swap succeeded. A conflict that returns the worker's own revision counts as a
// success, because a store that retries a write after a lost response conflicts with its own first attempt.
func (r *ruleTester) wantOneWinner(stored store.Record, c contendedKey) {
	var winners []store.Record
	for i, err := range c.errs {
		switch {
		case err == nil, errors.Is(err, store.ErrConflict) && c.returned[i].Revision == c.proposed[i].Revision:
			winners = append(winners, c.proposed[i])
		case !errors.Is(err, store.ErrConflict):
			r.errorf("concurrent CompareAndSwap: got error %v, want success or ErrConflict", err)
		}
	}
	if len(winners) != 1 {
		r.errorf("%d of %d concurrent swaps succeeded, want 1", len(winners), len(c.proposed))
		return
	}
	if d := diffRecords(stored, winners[0]); d != "" {
		r.errorf("the stored record is not the winner's: %s", d)
	}
	for i, err := range c.errs {
		if errors.Is(err, store.ErrConflict) {
			if d := diffRecords(c.returned[i], winners[0]); d != "" {
				r.errorf("a losing CompareAndSwap did not return the winner's record: %s", d)
			}
		}
	}
}

// A barrier releases workers at the same moment. Closing a channel would wake them one by one, too far apart to hit the
// gap between a store's check and its write. Workers must not block before calling wait.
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
func (r *ruleTester) loadInBackground(hs []assertingStore) (stop func()) {
	rec := completedRecord(newKey(), fixedTime())
	rec.Result.Body = randomBytes(64 << 10) // copying this under the lock makes others queue up
	hs[0].mustSwap(store.AbsentAt(fixedTime()), rec)
	var over atomic.Bool
	var wg sync.WaitGroup
	for _, h := range hs {
		wg.Go(func() {
			for !over.Load() {
				if _, err := h.Load(r.ctx, rec.Key); err != nil {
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

// testConcurrentKeys has concurrent workers create their own keys and then update them. It catches stores that lose
// writes by rewriting a whole page, file or cache along with one key.
func testConcurrentKeys(p *ruleTester) {
	const workers, each = 16, 12
	hs := p.openStoreHandles(4)
	recs := make([]store.Record, workers*each)
	expect := make([]store.Precondition, len(recs))
	for i := range recs {
		recs[i] = claimedRecord(newKey())
		expect[i] = store.AbsentAt(fixedTime())
	}
	p.writeConcurrently(hs, workers, recs, expect)
	for i, rec := range recs {
		recs[i] = completedRecord(rec.Key, fixedTime())
		expect[i] = store.AtRevision(rec.Revision)
	}
	p.writeConcurrently(hs, workers, recs, expect)
}

// writeConcurrently has the workers write the records concurrently, and then checks each record.
func (r *ruleTester) writeConcurrently(
	hs []assertingStore, workers int, recs []store.Record, expect []store.Precondition,
) {
	start := newBarrier(workers)
	var wg sync.WaitGroup
	for worker := range workers {
		wg.Go(func() {
			start.wait()
			for i := worker; i < len(recs); i += workers {
				if _, err := hs[worker%len(hs)].CompareAndSwap(r.ctx, recs[i].Key, expect[i], recs[i]); err != nil {
					r.errorf("CompareAndSwap expecting %s, while writing many keys: got error %q, want success",
						formatPrecondition(expect[i]), err)
				}
			}
		})
	}
	wg.Wait()
	for i, rec := range recs {
		hs[i%len(hs)].wantStored("after concurrent writes to many keys", rec.Key, rec)
	}
}
