package dedupe_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store"
)

// A check before the steps sees the first attempt's debit, and answers with a value.
func TestSuccessCannotLeaveOutAnEarlierStep(t *testing.T) {
	t.Parallel()
	for name, faults := range map[string]map[string][]string{
		"finished": {"pay": {"down"}}, "in doubt": {"debit": {"timeout"}},
	} {
		t.Run(name, func(t *testing.T) {
			inEachWorld(t, func(t *testing.T, w *world) {
				w.faults = map[string][]string{"pay": faults["pay"], "debit": faults["debit"]}
				h := func(ctx context.Context, op *dedupe.Operation) (string, error) {
					if len(w.effects) > 0 { // the balance is too low now
						return "rejected: no funds", nil
					}
					return w.steps("debit", "pay")(ctx, op)
				}
				_, _ = w.deliver(h)
				reply, _ := w.deliver(h)
				if rec := w.record(); rec.State == store.StateCompleted {
					t.Errorf("completed as %q with the effects %v; marks %v, attention %v", reply.Value, w.effects,
						rec.Marks, rec.NeedsAttention)
				}
			}, "SameKey", "LookUp")
		})
	}
}

var errBankDown = errors.New("bank down")

func TestFallbackIsRepeatedAfterErrSkipped(t *testing.T) {
	t.Parallel()
	inEachWorld(t, func(t *testing.T, w *world) {
		w.faults["backup"] = []string{"timeout"}
		w.finish(func(ctx context.Context, op *dedupe.Operation) (string, error) {
			id, err := dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) {
				return "", dedupe.Unavailable(errBankDown)
			})
			if errors.Is(err, errBankDown) || errors.Is(err, dedupe.ErrSkipped) {
				return w.step(ctx, op, "backup")
			}
			return id, err
		})
		w.wantEnd("backup", "completed")
	}, "SameKey", "LookUp")
}

func TestStepAfterALastStepIsRefused(t *testing.T) {
	t.Parallel()
	inEachWorld(t, func(t *testing.T, w *world) {
		w.recovery = reconcile.LookUp(time.Minute, reconcile.LastStep("debit", w.find), reconcile.Step("pay", w.find))
		if _, err := w.deliver(w.steps("debit", "pay")); !errors.Is(err, dedupe.ErrSetup) {
			t.Errorf("got %v, want ErrSetup", err)
		}
		w.wantRequests("debit")
	}, "LookUp")
}
