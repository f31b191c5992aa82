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

func historyRules() []storeRule {
	return []storeRule{
		{
			"linearizable",
			"Per key, Swap and Load are linearizable: each takes effect at one moment between its call and its answer.",
			linearizable,
		},
	}
}

const (
	histories   = 8
	historyKeys = 2
	workers     = 8
	callsEach   = 10
)

// A history records the calls that workers made on a few keys.
type history struct {
	p    *probe
	keys []store.Key
	// ticks orders the starts and ends of calls. A clock could give many the same time, and in a bubble all of them.
	// Each unordered pair doubles the search.
	ticks atomic.Int64

	mu      sync.Mutex
	written map[string]store.Record // by revision
	seen    map[string]int64        // when each revision was first seen
	calls   map[store.Key][]porcupine.Operation
	unknown int
	failure error // from a call with an unknown outcome
}

func linearizable(p *probe) {
	loads := 0
	var failure error
	for n := range histories {
		h := &history{
			p:       p,
			written: map[string]store.Record{},
			seen:    map[string]int64{},
			calls:   map[store.Key][]porcupine.Operation{},
		}
		for range historyKeys {
			h.keys = append(h.keys, newKey())
		}
		hs := p.handles(4)
		start := newBarrier(workers)
		var wg sync.WaitGroup
		for i := range workers {
			wg.Go(func() {
				start.wait()
				h.work(i, hs[i%len(hs)], p.random(n*workers+i))
			})
		}
		wg.Wait()
		failure = h.failure
		for _, key := range h.keys {
			h.decide(key)
			for _, op := range h.calls[key] {
				if a, ok := op.Output.(answer); ok && a.kind == loaded {
					loads++
				}
			}
		}
		if len(p.problems()) > 0 {
			return // one picture is enough
		}
	}
	if loads == 0 { // a load that fails contradicts nothing
		p.errorf("no Load succeeded in %d histories, so Load is untested; one call failed with: %v",
			histories, failure)
	}
}

// work makes random calls and remembers what it saw, as a worker does.
func (h *history) work(worker int, records handle, random *rand.Rand) {
	seen := map[store.Key][]string{}
	for range callsEach {
		key := h.keys[random.IntN(len(h.keys))]
		c, rec := h.choose(random, key, seen[key])
		ctx, cancel := h.context(random)
		called := h.ticks.Add(1)
		a, shown, err := perform(ctx, records, key, c, rec)
		returned := h.ticks.Add(1)
		if a.kind != nobodyKnows {
			h.compare(shown, a)
			seen[key] = append(seen[key], a.revision)
		} else if ctx.Err() == nil {
			h.failed(err)
		}
		cancel()
		h.record(worker, key, c, a, called, returned)
	}
}

// context returns a context that sometimes ends during the call.
func (h *history) context(random *rand.Rand) (context.Context, context.CancelFunc) {
	if random.IntN(20) > 0 {
		return h.p.ctx, func() {}
	}
	return context.WithTimeout(h.p.ctx, time.Duration(random.IntN(1000))*time.Microsecond)
}

// choose picks the next call. It prefers a swap at the latest revision seen, which is likely to succeed.
func (h *history) choose(random *rand.Rand, key store.Key, seen []string) (call, store.Record) {
	if random.IntN(10) < 3 {
		return call{}, store.Record{}
	}
	rec := claimed(key)
	if random.IntN(2) == 0 {
		rec = completed(key, noon().Add(time.Duration(random.IntN(5)-2)*time.Hour))
	}
	c := call{
		swap:   true,
		next:   cell{revision: rec.Revision},
		expect: store.AbsentAt(noon().Add(time.Duration(random.IntN(5)-2) * time.Hour)),
	}
	if !rec.ExpiresAt.IsZero() {
		c.next.expires = rec.ExpiresAt.Unix()
	}
	if n := len(seen); n > 0 && random.IntN(10) < 7 {
		if revision := seen[max(n-1-random.IntN(2)*random.IntN(3), 0)]; revision != "" {
			c.expect = store.AtRevision(revision)
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.written[rec.Revision] = rec.Clone()
	return c, rec
}

func perform(
	ctx context.Context, records handle, key store.Key, c call, rec store.Record,
) (answer, store.Record, error) {
	if !c.swap {
		shown, err := records.Load(ctx, key)
		if err != nil {
			return answer{kind: nobodyKnows}, store.Record{}, err
		}
		return answer{kind: loaded, revision: shown.Revision}, shown, nil
	}
	shown, err := records.Swap(ctx, key, c.expect, rec)
	switch {
	case err == nil:
		return answer{kind: swapped, revision: rec.Revision}, rec, nil
	case errors.Is(err, store.ErrConflict):
		return answer{kind: refused, revision: shown.Revision}, shown, err
	}
	return answer{kind: nobodyKnows}, store.Record{}, err
}

func (h *history) failed(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.failure = err
}

// compare checks that a returned record equals the one written under its revision.
func (h *history) compare(shown store.Record, a answer) {
	h.mu.Lock()
	want, ok := h.written[a.revision]
	h.mu.Unlock()
	if !ok && a.revision != "" {
		h.p.errorf("got revision %q, which was never written", a.revision)
	} else if d := diff(shown, want); d != "" {
		h.p.errorf("revision %q differs from what was written: %s", a.revision, d)
	}
}

// record adds a call to the history. A call with an unknown outcome gets no end time, because it may still be stored.
// Its worker continues under a new id.
func (h *history) record(worker int, key store.Key, c call, a answer, called, returned int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	c.start, c.end = called, returned
	if a.kind == nobodyKnows {
		if !c.swap {
			return
		}
		worker = workers + h.unknown
		c.end = math.MaxInt64
		h.unknown++
	} else if first, ok := h.seen[a.revision]; !ok || returned < first {
		h.seen[a.revision] = returned
	}
	if a.kind == refused && h.p.rig.ReadsAfterConflict && a.revision != c.next.revision {
		read := call{start: c.start, end: c.end}
		h.calls[key] = append(h.calls[key], read.answered(worker, answer{loaded, a.revision}))
		a = answer{kind: refusedUnseen}
	}
	h.calls[key] = append(h.calls[key], c.answered(worker, a))
}

func (c call) answered(worker int, a answer) porcupine.Operation {
	return porcupine.Operation{ClientId: worker, Input: c, Call: c.start, Output: a, Return: c.end}
}
