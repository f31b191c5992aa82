package reconcile_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// The runner reads a run without a step, so it only wants to list it. Then the owner's delayed write of a step lands.
// A question would now have no lease, and under Void no new keys.
func TestStepBetweenReadAndTakeIsAskedAboutOnlyAfterAnotherTake(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		records, b := &counted{Store: memory.New()}, newBank()
		l := newLedger(t, records.Store, marked)
		dies(t, l, 1, func(context.Context, *dedupe.Operation) {})
		time.Sleep(25 * time.Hour)
		lateStep := sync.OnceFunc(func() {
			rec := recordOf(t, l, 1)
			next := rec.Clone()
			next.Revision, next.Marks = "late", []store.Mark{{Step: step, At: rec.ClaimedAt}}
			if _, err := records.Store.Swap(t.Context(), rec.Key, store.AtRevision(rec.Revision), next); err != nil {
				t.Error(err)
			}
		})
		records.failing(func(call string) error {
			if call == "swap" && records.loads.Load() > 0 { // Earlier writes are those of bookmarks.
				lateStep()
			}
			return nil
		})
		find := func(ctx context.Context, q reconcile.Question) (string, bool, error) {
			if recordOf(t, l, 1).TakenBy == "" {
				t.Error("got a question about a record that nobody has taken")
			}
			return b.lookUp(ctx, q)
		}
		r := newRunner(t, newLedger(t, records, marked), lookUp(find),
			with(func(c *config) { c.ListEvery, c.ScanEvery = 100*time.Hour, reconcile.NeverScan }))
		defer running(t, r)()
		r.Hint(keyOf(1))
		time.Sleep(time.Second)
		if got := stateOf(t, l, 1); got != store.StateRetryable || b.questions() != 1 {
			t.Errorf("got %v after %d questions, want retryable after one", got, b.questions())
		}
	})
}
