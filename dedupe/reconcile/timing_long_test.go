//go:build long

package reconcile_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// Who does not know is asked again after 30 s, 1 min, … 1 h, by all runners together; then it is left to people, and
// nobody asks any more.
func TestBackOffAndGivingUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		records := memory.New()
		l, w := newLedger(t, records, marked), &watch{}
		dies(t, l, 1, begins(t, newBank(), false))
		var at []time.Time
		by := lookUp(func(context.Context, reconcile.Question) (string, bool, error) {
			at = append(at, time.Now())
			return "", false, errClosed
		})
		cfg := with(func(c *config) { c.GiveUp, c.ListEvery, c.Observe = 10, time.Second, w.observe })
		var stops []func()
		for range 3 {
			r := newRunner(t, newLedger(t, records, marked), by, cfg)
			stops = append(stops, running(t, r))
		}
		time.Sleep(48 * time.Hour)
		for _, stop := range stops {
			stop()
		}
		var gaps []time.Duration
		for i := 1; i < len(at); i++ {
			gaps = append(gaps, at[i].Sub(at[i-1]).Truncate(10*time.Second))
		}
		m := time.Minute
		// The first covers question, grace and write.
		want := []time.Duration{50 * time.Second, m, 2 * m, 4 * m, 8 * m, 16 * m, 32 * m, 60 * m, 60 * m}
		if !slices.Equal(gaps, want) {
			t.Errorf("asked after %v, want %v", gaps, want)
		}
		// The runners share the list, so only those that have held it know the record.
		givenUp, stillUnknown := w.of(reconcile.KindGivenUp), w.of(reconcile.KindStillUnknown)
		if givenUp < 1 || givenUp > len(stops) || stillUnknown != 10 {
			t.Errorf("told %d given up, %d still unknown; want at most one by each runner, and 10",
				givenUp, stillUnknown)
		}
		found, err := ledgertest.Engine(l).List(t.Context(), store.Query{Attention: true})
		if err != nil || len(found.Records) != 1 {
			t.Errorf("listed %v, %v; want it listed for people", found.Records, err)
		}
	})
}
