package storetest

import (
	"sync"

	"github.com/claimonce/claimonce/store"
)

// manyKeys has concurrent workers create their own keys and then update them. It catches stores that lose writes by
// rewriting a whole page, file or cache along with one key.
func manyKeys(p *probe) {
	const workers, each = 16, 12
	hs := p.handles(4)
	recs := make([]store.Record, workers*each)
	expect := make([]store.Expect, len(recs))
	for i := range recs {
		recs[i], expect[i] = claimed(newKey()), store.AbsentAt(noon())
	}
	p.atOnce(hs, workers, recs, expect)
	for i, rec := range recs {
		recs[i], expect[i] = completed(rec.Key, noon()), store.AtRevision(rec.Revision)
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
