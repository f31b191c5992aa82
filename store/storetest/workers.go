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

func testStrongRead(r *ruleTester) {
	const rounds = 30
	stores := r.openStoreHandles(3)
	rec := completedRecord(newKey(), fixedTime())
	for i := range rounds {
		writer, reader, third := stores[i%3], stores[(i+1)%3], stores[(i+2)%3]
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

func testClaimRace(r *ruleTester) {
	r.runRace(func(assertingStore, store.Key) store.Precondition { return store.AbsentAt(fixedTime()) })
}

func testRevisionRace(r *ruleTester) {
	r.runRace(func(s assertingStore, key store.Key) store.Precondition {
		rec := claimedRecord(key)
		s.mustSwap(store.AbsentAt(fixedTime()), rec)
		return store.AtRevision(rec.Revision)
	})
}

func testExpiredRace(r *ruleTester) {
	r.runRace(func(s assertingStore, key store.Key) store.Precondition {
		s.mustSwap(store.AbsentAt(expiryIgnoredByTTL()), completedRecord(key, fixedTime()))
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
func (r *ruleTester) runRace(prepare func(assertingStore, store.Key) store.Precondition) {
	const rounds, workers = 6, 16
	stores := r.openStoreHandles(4)
	for range rounds {
		r.runRaceRound(stores, workers, 1, prepare)
	}
	const keys, quietRounds, loadedRounds = 4, 100, 6
	r.repeatRounds(1, quietRounds, func() { r.runRaceRound(stores, len(stores), keys, prepare) })
	defer r.loadInBackground(stores)()
	r.repeatRounds(loadedRounds, loadedRounds, func() { r.runRaceRound(stores, 2*len(stores), keys, prepare) })
}

// repeatRounds calls round repeatedly for a short time, and at least minRounds times. Under testing/synctest, where the
// clock does not advance during a round, it runs fakeRounds rounds instead.
func (r *ruleTester) repeatRounds(minRounds, fakeRounds int, round func()) {
	const budget, maxRounds = 40 * time.Millisecond, 5000
	started := time.Now()
	for n := 1; n <= maxRounds && len(r.problems()) == 0; n++ {
		round()
		if elapsed := time.Since(started); elapsed >= budget && n >= minRounds || elapsed == 0 && n >= fakeRounds {
			return
		}
	}
}

// runRaceRound has every worker swap every key. Each worker starts with a different key.
func (r *ruleTester) runRaceRound(
	stores []assertingStore, workers, keys int, prepare func(assertingStore, store.Key) store.Precondition,
) {
	contended := make([]contendedKey, keys)
	for i := range contended {
		c := contendedKey{
			key:      newKey(),
			proposed: make([]store.Record, workers),
			returned: make([]store.Record, workers),
			errs:     make([]error, workers),
		}
		c.precondition = prepare(stores[0], c.key)
		for worker := range workers {
			c.proposed[worker] = claimedRecord(c.key)
		}
		contended[i] = c
	}
	start := newBarrier(workers)
	var wg sync.WaitGroup
	for worker := range workers {
		wg.Go(func() {
			start.wait()
			for i := range contended {
				c := contended[(i+worker)%keys]
				c.returned[worker], c.errs[worker] = stores[worker%len(stores)].CompareAndSwap(r.ctx,
					c.key, c.precondition, c.proposed[worker])
			}
		})
	}
	wg.Wait()
	for _, c := range contended {
		r.wantOneWinner(stores[0].mustLoad(c.key), c)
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
func (r *ruleTester) loadInBackground(stores []assertingStore) (stop func()) {
	rec := completedRecord(newKey(), fixedTime())
	rec.Result.Body = randomBytes(64 << 10) // copying this under the lock makes others queue up
	stores[0].mustSwap(store.AbsentAt(fixedTime()), rec)
	var stopped atomic.Bool
	var wg sync.WaitGroup
	for _, s := range stores {
		wg.Go(func() {
			for !stopped.Load() {
				if _, err := s.Load(r.ctx, rec.Key); err != nil {
					return // other rules check Load
				}
			}
		})
	}
	return func() {
		stopped.Store(true)
		wg.Wait()
	}
}

// testConcurrentKeys has concurrent workers create their own keys and then update them. It catches stores that lose
// writes by rewriting a whole page, file or cache along with one key.
func testConcurrentKeys(r *ruleTester) {
	const workers, keysPerWorker = 16, 12
	stores := r.openStoreHandles(4)
	recs := make([]store.Record, workers*keysPerWorker)
	expect := make([]store.Precondition, len(recs))
	for i := range recs {
		recs[i] = claimedRecord(newKey())
		expect[i] = store.AbsentAt(fixedTime())
	}
	r.writeConcurrently(stores, workers, recs, expect)
	for i, rec := range recs {
		recs[i] = completedRecord(rec.Key, fixedTime())
		expect[i] = store.AtRevision(rec.Revision)
	}
	r.writeConcurrently(stores, workers, recs, expect)
}

// writeConcurrently has the workers write the records concurrently, and then checks each record.
func (r *ruleTester) writeConcurrently(
	stores []assertingStore, workers int, recs []store.Record, expect []store.Precondition,
) {
	start := newBarrier(workers)
	var wg sync.WaitGroup
	for worker := range workers {
		wg.Go(func() {
			start.wait()
			for i := worker; i < len(recs); i += workers {
				_, err := stores[worker%len(stores)].CompareAndSwap(r.ctx, recs[i].Key, expect[i], recs[i])
				if err != nil {
					r.errorf("CompareAndSwap expecting %s, while writing many keys: got error %q, want success",
						formatPrecondition(expect[i]), err)
				}
			}
		})
	}
	wg.Wait()
	for i, rec := range recs {
		stores[i%len(stores)].wantStored("after concurrent writes to many keys", rec.Key, rec)
	}
}
