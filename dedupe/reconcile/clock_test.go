package reconcile_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store/memory"
)

// Times of records are of the ledger's clock: where this machine's is known to be wrong, the maximum latency is neither cut
// short nor drawn out.
func TestTheMaxLatencyOnAClockThatIsWrong(t *testing.T) {
	t.Parallel()
	for name, ahead := range map[string]time.Duration{"ahead": 10 * time.Minute, "behind": -10 * time.Minute} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l, start := newLedger(t, skewed{memory.New(), ahead}, marked), time.Now()
				var asked []time.Duration
				by := lookUp(func(context.Context, reconcile.Question) (string, bool, error) {
					asked = append(asked, time.Since(start))
					return "", false, errClosed
				})
				suspects(t, l, 1)
				stop := running(t, newRunner(t, l, by, with(func(c *config) { c.ListEvery = time.Second })))
				time.Sleep(3 * time.Minute)
				stop()
				if len(asked) != 2 || asked[0] < 2*time.Minute ||
					asked[0] > 122*time.Second || asked[1]-asked[0] > 57*time.Second {
					t.Errorf("asked after %v, want it after 2 min, and 55 s later", asked)
				}
			})
		})
	}
}

// The scan finds what the ledger's clock says is over, and nothing else.
func TestTheScanOnAClockThatIsWrong(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := skewed{memory.New(), 30 * time.Hour}
		l, w := newLedger(t, store, dedupe.AtLeastOnce()), &watch{}
		ledgertest.Run(t.Context(), claim(t, l, 1).Operation,
			func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
				return dedupe.Result{}, context.DeadlineExceeded
			})
		stop := running(t, newRunner(t, l, lookUp(newBank().lookUp),
			with(func(c *config) { c.Observe = w.observe })))
		time.Sleep(20 * time.Hour)
		early := w.of(reconcile.KindListed)
		time.Sleep(10 * time.Hour)
		stop()
		if early != 0 || w.of(reconcile.KindListed) != 1 || w.of(reconcile.KindError) != 0 {
			t.Errorf("listed %d times before AttentionAfter, and told %+v; want it listed once after it",
				early, w.events)
		}
	})
}
