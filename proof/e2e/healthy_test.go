//go:build long

package e2e_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// OPS-11: handlers run for ten minutes, with a reconciler on that looks at everything all the time. Their leases run,
// so it touches none of them, also where the worker is cut off for as long as its lease allows.
func TestOPS11_HealthyLongJobInTheCloud(t *testing.T) {
	for _, c := range []struct {
		mode  dedupe.Mode
		pause time.Duration // without a call that gets through, each minute
	}{
		{dedupe.Rerun, 0},
		{dedupe.RerunUnlessBegun, 0},
		{dedupe.Reconcile, 0},
		{dedupe.RerunUnlessBegun, 25 * time.Second},
		{dedupe.Reconcile, 25 * time.Second},
	} {
		t.Run(fmt.Sprintf("%v, pauses of %v", c.mode, c.pause), func(t *testing.T) {
			inCloud(t, func(t *testing.T, r *rig) {
				const n = 5
				b := newBank()
				r.Config.OnAbandoned, r.Config.Reconciler, r.Config.Reconcile = c.mode, b.voids(), reconciling()
				r.cloud.access.Visibility = 2 * time.Minute    // longer than the pauses too
				r.Config.Reconcile.AskAfter = 16 * time.Second // hardly above what it must exceed
				r.Config.Reconcile.Every = 15 * time.Second
				r.Config.Reconcile.ScanEvery, r.Config.Reconcile.Segments = 15*time.Second, 1
				r.Config.Reconcile.Observe = func(_ context.Context, e reconcile.Event) {
					if e.Kind != reconcile.KindError { // what is cut off may say so
						t.Errorf("the reconciler did %+v", e)
					}
				}
				r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
					if err := b.pay(ctx, op); err != nil {
						return "", err
					}
					return "done", wait(ctx, 10*time.Minute)
				}
				for i := range n {
					r.cloud.keyed(fmt.Sprint("k", i), `{"amount":1}`)
				}
				busy, plug := r.startPlugged()
				elapse(5 * time.Second)
				for i := range n {
					// Copies, for the other worker to tell its reconciler of.
					r.cloud.keyed(fmt.Sprint("k", i), `{"amount":1}`)
				}
				idle := r.Start()
				for range 9 {
					elapse(time.Minute - c.pause)
					if c.pause > 0 {
						plug.pull()
						elapse(c.pause)
						plug.put()
					}
				}
				elapse(30 * time.Minute)
				busy.Stop()
				idle.Stop()
				for i := range n {
					id := fmt.Sprint("k", i)
					r.WantRuns(id, 1)
					b.wantEffects(t, id, 1)
					rec := r.cloud.wantState(keyOf(id), store.StateCompleted)
					if rec.Attempt != 1 || rec.Generation != 0 {
						t.Errorf("%s: attempt %d, generation %d, want it untouched", id, rec.Attempt, rec.Generation)
					}
					for _, e := range r.toldOf(id) {
						if e.Disposition == queue.Abandoned || e.Outcome == dedupe.OutcomePending {
							t.Errorf("told %+v, want its worker to keep it", e)
						}
					}
				}
				r.cloud.wantEmpty()
			})
		})
	}
}
