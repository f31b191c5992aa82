package storetest_test

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
	"github.com/claimonce/claimonce/store/storetest"
)

// A store that repeats calls may tell its caller of a refusal although the first try had landed: see Rig.Repeats.
func TestRepeatsOfCallsThatLandedAreNoFault(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		m := mutant{Store: memory.New()}
		m.swap = func(
			ctx context.Context, key store.Key, expect store.Expect, next store.Record,
		) (store.Record, error) {
			if calls.Add(1)%5 == 0 {
				_, _ = m.Store.Swap(ctx, key, expect, next) // its answer is lost
				runtime.Gosched()                           // others write
			}
			return m.Store.Swap(ctx, key, expect, next)
		}
		for seed := range basetest.Seeds(t, 20) {
			rig := storetest.Rig{Open: shared(m), Repeats: true, Seed: seed}
			if err := ruleNamed(t, "linearizable").Check(t.Context(), rig); err != nil {
				t.Error(err)
			}
		}
		for _, name := range []string{
			"reads are eventually consistent", "test, then write", "writes that were given up land whatever is there",
		} {
			t.Log(name)
			_ = wantBroken(t, "linearizable", storetest.Rig{Open: workerMutants()[name].make(), Repeats: true})
		}
	})
}
