package reconcile_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

func TestRefusedOperationJoinsTheBacklogAfterFourHoursWithoutAScan(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, w := newLedger(t, memory.New(), marked), &watch{}
		attempt := func(outcome error) {
			ledgertest.Run(t.Context(), claim(t, l, 1).Operation,
				func(context.Context, *dedupe.Operation) (dedupe.Result, error) { return dedupe.Result{}, outcome })
		}
		r := newRunner(t, l, lookUp(newBank().lookUp),
			with(func(c *config) { c.Observe, c.ScanEvery = w.observe, reconcile.NeverScan }))
		defer running(t, r)()
		after := func(d time.Duration, listed int, flags store.Attention) {
			t.Helper()
			time.Sleep(d)
			rec, err := l.Load(t.Context(), keyOf(1))
			if b := r.Backlog(); err != nil || b.Listed != listed || b.People != listed || rec.NeedsAttention != flags {
				t.Errorf("got %+v, flags %b, %v; want %d for people, flags %b",
					b, rec.NeedsAttention, err, listed, flags)
			}
		}
		attempt(dedupe.Unavailable(errors.New("403")))
		after(4*time.Hour-time.Minute, 0, 0)
		after(10*time.Minute, 1, store.AttentionRefused)
		attempt(nil)
		after(5*time.Minute, 0, 0)
		if events := w.told(); len(events) != 0 {
			t.Errorf("got %+v, want no event, because no message is missing", events)
		}
	})
}
