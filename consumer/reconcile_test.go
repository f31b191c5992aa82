package consumer_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store"
)

// LIF-03, LIF-04: an outcome that nobody knows is asked for, and the waiting message is answered by it: replayed where
// it took effect, run again where it did not.
func TestLIF04_ReconcilerAnswersTheWaitingMessage(t *testing.T) {
	for name, c := range map[string]struct {
		answer reconcile.Answer
		runs   int
	}{
		"committed":     {reconcile.CommittedJSON("found"), 1},
		"not committed": {reconcile.NotCommitted("the provider has none"), 2},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.Config.OnAbandoned = dedupe.Reconcile
				r.Config.Reconciler = reconcile.LookUp(
					func(context.Context, reconcile.Question) (reconcile.Answer, error) { return c.answer, nil })
				r.Config.Reconcile = reconcile.Config{ProviderTimeout: 10 * time.Second, AskAfter: 30 * time.Second}
				r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
					if r.Ran("k") == 1 {
						return "", errPlain
					}
					return "done", nil
				}
				r.Queue.Send(message("k", `{"amount":1}`))
				w := r.Start()
				elapse(time.Hour)
				w.Stop()
				r.WantRuns("k", c.runs)
				r.WantState("k", store.StateCompleted)
				r.WantEmpty()
				if n := w.Health().Reconciled; n.Completed+n.Released != 1 {
					t.Errorf("reconciled %+v, want one settled", n)
				}
			})
		})
	}
}

func TestReconcilerInTheConfiguration(t *testing.T) {
	t.Parallel()
	by := reconcile.LookUp(func(context.Context, reconcile.Question) (reconcile.Answer, error) {
		return reconcile.Answer{}, nil
	})
	good := reconcile.Config{ProviderTimeout: 10 * time.Second, AskAfter: 30 * time.Second}
	for want, cfg := range map[string]consumer.Config{
		"without a Reconciler": {Reconcile: good},
		"AskAfter":             {Reconciler: by},
	} {
		cfg.OnAbandoned = dedupe.Reconcile
		_, err := consumer.New(operation, workertest.NewQueue(time.Second), workertest.NewStore(), noop(), cfg)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("New returned %v, want an error that says %q", err, want)
		}
	}
}
