package costs_test

import (
	"fmt"
	"sync"
	"time"

	"github.com/claimonce/claimonce/awstest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
)

// atOnce is as many as find few calls under way, and as many more as one call takes.
const atOnce = 4 + 25

// together lists the paths of a store with GroupCommit.
func together() []path {
	grouped, both := dynamo.Config{GroupCommit: true}, dynamo.Config{GroupCommit: true, ReadFirst: true}
	return []path{
		{
			"29 operations at a time with `GroupCommit`: claims, completions",
			with(grouped), crowd(small),
			cost{requests: 7, write: 58},
		},
		{
			"29 duplicates of them at a time", after(grouped, small),
			crowd(small),
			cost{requests: 6, write: 29, read: 25},
		},
		{
			"29 duplicates at a time with `GroupCommit` and `ReadFirst`",
			after(both, small), crowd(small),
			cost{requests: 5, read: 29},
		},
	}
}

func with(cfg dynamo.Config) func(*rig) {
	return func(r *rig) {
		// Callers meet while calls take their time. One with many entries takes longer, so that the few that went alone
		// are the first to come back.
		r.server.Inject(awstest.Delay("BatchExecuteStatement", 0, 5500*time.Microsecond))
		r.server.Inject(awstest.Delay("BatchGetItem", 0, 5500*time.Microsecond))
		r.server.Inject(awstest.Delay("", 0, 5*time.Millisecond))
		r.withStore(cfg)
	}
}

func after(cfg dynamo.Config, fn handler) func(*rig) {
	return func(r *rig) {
		with(cfg)(r)
		crowd(fn)(r)
	}
}

// crowd runs operations, or their duplicates, at the same time.
func crowd(fn handler) func(*rig) {
	return func(r *rig) {
		var all sync.WaitGroup
		for i := range atOnce {
			all.Go(func() {
				key := dedupe.Key{Tenant: "acme", Operation: "refund", ID: fmt.Sprintf("01JH%022d", i)}
				if _, err := dedupe.Do(r.t.Context(), r.ledger, key, fmt.Append(nil, i), fn); err != nil {
					r.t.Error(err)
				}
			})
		}
		all.Wait()
	}
}
