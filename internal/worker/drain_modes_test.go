package worker_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// LIF-12: in each mode, a stop interrupts the handler, and the next worker finishes the operation.
func TestLIF12_StopInEachMode(t *testing.T) {
	for name, c := range map[string]struct {
		mode   dedupe.Mode
		begins bool
		state  store.State
		runs   int // in all
	}{
		"rerun":                {dedupe.Rerun, false, store.StateReleased, 2},
		"rerun, nothing begun": {dedupe.RerunUnlessBegun, false, store.StateReleased, 2},
		"rerun unless, begun":  {dedupe.RerunUnlessBegun, true, store.StateUnknown, 1},
		"reconcile":            {dedupe.Reconcile, false, store.StateUnknown, 1},
		"unknown, it says":     {dedupe.RerunUnlessBegun, true, store.StateUnknown, 1},
		"not committed":        {dedupe.RerunUnlessBegun, true, store.StateReleased, 2},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.Config.OnAbandoned, r.Config.Ledger.AttemptBound = c.mode, 1
				r.Config.Reconciler = reconcile.LookUp(
					func(context.Context, reconcile.Question) (reconcile.Answer, error) {
						return reconcile.CommittedJSON("found"), nil
					})
				r.Config.Reconcile = reconcile.Config{ProviderTimeout: 10 * time.Second, AskAfter: 30 * time.Second}
				r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
					if c.begins {
						if _, err := op.Begin(ctx, "charge"); err != nil {
							return "", err
						}
					}
					if r.Ran("k") > 1 {
						return "done", nil
					}
					<-ctx.Done()
					switch name {
					case "unknown, it says":
						return "", dedupe.Unknown(ctx.Err())
					case "not committed":
						return "", dedupe.NotCommitted(ctx.Err())
					}
					return "", ctx.Err()
				}
				r.Queue.Send(message("k", `{"amount":1}`))
				w := r.Start()
				elapse(time.Second)
				w.Stop()
				r.WantState("k", c.state)
				if rec := r.Store.Record(keyOf("k")); rec.Attempt != 0 {
					t.Errorf("attempt %d, want it given back", rec.Attempt)
				}
				e := r.First("m-k")
				if e.Disposition != queue.Nacked || (e.Delay == 0) != (c.state == store.StateReleased) {
					t.Errorf("told %+v", e)
				}
				r.Work(time.Hour)
				r.WantRuns("k", c.runs)
				r.WantState("k", store.StateCompleted)
				r.WantEmpty()
			})
		})
	}
}
