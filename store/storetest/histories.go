package storetest

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/claimonce/claimonce/store"
)

// This file tests that a store is linearizable, since otherwise two workers could claim the same key. Goroutines make
// random concurrent calls and record the start, end and result of each. model.go then uses the Porcupine checker to
// search for a sequential order that explains this history.

func linearizabilityRules() []storeRule {
	return []storeRule{
		{
			"linearizable",
			"Per key, CompareAndSwap and Load are linearizable: " +
				"each takes effect at one moment between its call and its response.",
			testLinearizable,
		},
	}
}

const (
	numHistories   = 8
	keysPerHistory = 2
	historyWorkers = 8
	callsPerWorker = 10
)

// A callHistory records the calls that workers made on a few keys.
type callHistory struct {
	tester *ruleTester
	keys   []store.Key
	// ticks is a logical clock that orders the starts and ends of calls. A real clock could give many calls the same
	// timestamp (all of them, under synctest), and each unordered pair doubles the search space.
	ticks atomic.Int64

	mu              sync.Mutex
	written         map[string]store.Record // records passed to CompareAndSwap, keyed by revision
	firstSeen       map[string]int64        // when each revision was first seen
	calls           map[store.Key][]porcupine.Operation
	unknownOutcomes int
	lastErr         error // most recent error from a call with an unknown outcome
}

func testLinearizable(r *ruleTester) {
	loads := 0
	var lastErr error
	for n := range numHistories {
		h := &callHistory{
			tester:    r,
			written:   map[string]store.Record{},
			firstSeen: map[string]int64{},
			calls:     map[store.Key][]porcupine.Operation{},
		}
		for range keysPerHistory {
			h.keys = append(h.keys, newKey())
		}
		stores := r.openStoreHandles(4)
		start := newBarrier(historyWorkers)
		var wg sync.WaitGroup
		for i := range historyWorkers {
			wg.Go(func() {
				start.wait()
				h.runWorker(i, stores[i%len(stores)], r.newRand(n*historyWorkers+i))
			})
		}
		wg.Wait()
		lastErr = h.lastErr
		for _, key := range h.keys {
			h.checkLinearizable(key)
			for _, op := range h.calls[key] {
				if res, ok := op.Output.(callResult); ok && res.kind == resultLoaded {
					loads++
				}
			}
		}
		if len(r.problems()) > 0 {
			return // one failed history, with its diagram, is enough
		}
	}
	if loads == 0 { // failed loads are left out of the history, so a broken Load would otherwise pass
		r.errorf("no Load succeeded in %d histories, so Load is untested; one call failed with: %v",
			numHistories, lastErr)
	}
}

// runWorker makes random calls. Like a real worker, it bases its swaps on the revisions it has seen.
func (h *callHistory) runWorker(worker int, records assertingStore, random *rand.Rand) {
	seen := map[store.Key][]string{}
	for range callsPerWorker {
		key := h.keys[random.IntN(len(h.keys))]
		c, rec := h.chooseCall(random, key, seen[key])
		ctx, cancel := h.randomlyCanceledContext(random)
		called := h.ticks.Add(1)
		res, got, err := performCall(ctx, records, key, c, rec)
		returned := h.ticks.Add(1)
		if res.kind != resultUnknown {
			h.wantAsWritten(got, res)
			seen[key] = append(seen[key], res.revision)
		} else if ctx.Err() == nil {
			h.recordFailure(err)
		}
		cancel()
		h.recordCall(worker, key, c, res, called, returned)
	}
}

// randomlyCanceledContext returns a context that occasionally times out during the call.
func (h *callHistory) randomlyCanceledContext(random *rand.Rand) (context.Context, context.CancelFunc) {
	if random.IntN(20) > 0 {
		return h.tester.ctx, func() {}
	}
	return context.WithTimeout(h.tester.ctx, time.Duration(random.IntN(1000))*time.Microsecond)
}

// chooseCall picks the next call. It prefers a swap at the latest revision seen, which is likely to succeed.
func (h *callHistory) chooseCall(random *rand.Rand, key store.Key, seen []string) (modelCall, store.Record) {
	if random.IntN(10) < 3 {
		return modelCall{}, store.Record{}
	}
	rec := claimedRecord(key)
	if random.IntN(2) == 0 {
		rec = completedRecord(key, fixedTime().Add(time.Duration(random.IntN(5)-2)*time.Hour))
	}
	c := modelCall{
		isSwap:       true,
		next:         modelKeyState{revision: rec.Revision},
		precondition: store.AbsentAt(fixedTime().Add(time.Duration(random.IntN(5)-2) * time.Hour)),
	}
	if !rec.ExpiresAt.IsZero() {
		c.next.expires = rec.ExpiresAt.Unix()
	}
	if n := len(seen); n > 0 && random.IntN(10) < 7 {
		if revision := seen[max(n-1-random.IntN(2)*random.IntN(3), 0)]; revision != "" {
			c.precondition = store.AtRevision(revision)
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.written[rec.Revision] = rec.Clone()
	return c, rec
}

func performCall(
	ctx context.Context, records assertingStore, key store.Key, c modelCall, rec store.Record,
) (callResult, store.Record, error) {
	if !c.isSwap {
		got, err := records.Load(ctx, key)
		if err != nil {
			return callResult{kind: resultUnknown}, store.Record{}, err
		}
		return callResult{kind: resultLoaded, revision: got.Revision}, got, nil
	}
	got, err := records.CompareAndSwap(ctx, key, c.precondition, rec)
	switch {
	case err == nil:
		return callResult{kind: resultSwapped, revision: rec.Revision}, rec, nil
	case errors.Is(err, store.ErrConflict):
		return callResult{kind: resultConflict, revision: got.Revision}, got, err
	}
	return callResult{kind: resultUnknown}, store.Record{}, err
}

func (h *callHistory) recordFailure(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lastErr = err
}

// wantAsWritten checks that a returned record equals the one written under its revision.
func (h *callHistory) wantAsWritten(got store.Record, res callResult) {
	h.mu.Lock()
	want, ok := h.written[res.revision]
	h.mu.Unlock()
	if !ok && res.revision != "" {
		h.tester.errorf("got revision %q, which was never written", res.revision)
	} else if d := diffRecords(got, want); d != "" {
		h.tester.errorf("revision %q differs from what was written: %s", res.revision, d)
	}
}

// recordCall adds a call to the history. A swap with an unknown outcome gets no end time, because its write may still
// be applied. It also gets its own client ID, because it overlaps the same worker's later calls.
func (h *callHistory) recordCall(worker int, key store.Key, c modelCall, res callResult, called, returned int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	c.start, c.end = called, returned
	if res.kind == resultUnknown {
		if !c.isSwap {
			return
		}
		worker = historyWorkers + h.unknownOutcomes
		c.end = math.MaxInt64
		h.unknownOutcomes++
	} else if first, ok := h.firstSeen[res.revision]; !ok || returned < first {
		h.firstSeen[res.revision] = returned
	}
	// With ReadsAfterConflict, the store fetches the conflicting record in a second request. Another write can happen
	// in between, so the rejection and the read are modeled as two calls.
	if res.kind == resultConflict && h.tester.harness.ReadsAfterConflict && res.revision != c.next.revision {
		read := modelCall{start: c.start, end: c.end}
		h.calls[key] = append(h.calls[key], read.toPorcupineOperation(worker, callResult{resultLoaded, res.revision}))
		res = callResult{kind: resultConflictThenRead}
	}
	h.calls[key] = append(h.calls[key], c.toPorcupineOperation(worker, res))
}

func (c modelCall) toPorcupineOperation(worker int, res callResult) porcupine.Operation {
	return porcupine.Operation{ClientId: worker, Input: c, Call: c.start, Output: res, Return: c.end}
}
