package storetest

import (
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/claimonce/claimonce/store"
)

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

// storm keeps loading a large record through all handles until stop is called. If an in-process store locks once to
// check and again to write, the waiting loads widen the gap, even on one processor.
func (p *probe) storm(hs []handle) (stop func()) {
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
