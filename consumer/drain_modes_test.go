package consumer_test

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
				r.cfg.OnAbandoned, r.cfg.Ledger.AttemptBound = c.mode, 1
				r.cfg.Reconciler = reconcile.LookUp(
					func(context.Context, reconcile.Question) (reconcile.Answer, error) {
						return reconcile.CommittedJSON("found"), nil
					})
				r.cfg.Reconcile = reconcile.Config{ProviderTimeout: 10 * time.Second, AskAfter: 30 * time.Second}
				r.handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
					if c.begins {
						if _, err := op.Begin(ctx, "charge"); err != nil {
							return "", err
						}
					}
					if r.ran("k") > 1 {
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
				r.queue.send(message("k", `{"amount":1}`))
				w := r.start()
				elapse(time.Second)
				w.stop()
				r.wantState("k", c.state)
				if rec := r.store.record(keyOf("k")); rec.Attempt != 0 {
					t.Errorf("attempt %d, want it given back", rec.Attempt)
				}
				e := r.first("m-k")
				if e.Disposition != queue.Nacked || (e.Delay == 0) != (c.state == store.StateReleased) {
					t.Errorf("told %+v", e)
				}
				r.work(time.Hour)
				r.wantRuns("k", c.runs)
				r.wantState("k", store.StateCompleted)
				r.wantEmpty()
			})
		})
	}
}
