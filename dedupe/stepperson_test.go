package dedupe_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

func TestLateOwnersFinishedStepOverrulesAPersonsFail(t *testing.T) {
	t.Parallel()
	inEachWorld(t, func(t *testing.T, w *world) {
		_, err := w.deliver(func(ctx context.Context, op *dedupe.Operation) (string, error) {
			if _, err := dedupe.Step(ctx, op, "pay", func(_ context.Context, key string) (string, error) {
				w.line.Set(ledgertest.NeverArrives) // The process is paused.
				time.Sleep(time.Hour)
				if err := w.decide(rules.Resolve{
					To: store.StateFailed, Operator: "ann", Reason: "not there",
					NewOwner: "ann",
				}); err != nil {
					t.Error(err)
				}
				w.line.Set(ledgertest.NoFault)
				return w.request("pay", key)
			}); err != nil {
				return "", err
			}
			return "", dedupe.Permanent(errors.New("the quote has expired"))
		})
		if rec := w.record(); !rec.HalfDone() {
			t.Errorf("the record is %s without a step after the effects %v; Do said %v", rec.State, w.effects, err)
		}
	}, "AtMostOnce", "LookUp", "SameKey")
}

func TestPersonAllowsARetryOfAStepWhoseKeyIsForgotten(t *testing.T) {
	t.Parallel()
	inEachWorld(t, func(t *testing.T, w *world) {
		w.recovery = reconcile.LookUp(time.Minute, reconcile.SameKey("pay", day))
		w.faults["pay"] = []string{"lost"}
		_, _ = w.deliver(w.steps("pay"))
		time.Sleep(2 * day)
		for i := range 4 {
			if w.record().State == store.StateCompleted {
				break
			}
			var ev rules.Event = rules.Resolve{
				To: store.StateRetryable, Operator: "ann", Reason: "not there",
				NewOwner: "ann",
			}
			if i%2 == 1 {
				ev = rules.Override{
					Action: rules.ActionAllowRetry, Operator: "ann", Reason: "not there", NewOwner: "ann",
				}
			}
			if err := w.decide(ev); err != nil {
				t.Fatal(err)
			}
			_, _ = w.deliver(w.steps("pay"))
		}
		w.wantEnd("pay", "completed")
	}, "LookUp")
}

func TestForgetIsRefusedWhileAStepIsInDoubt(t *testing.T) {
	t.Parallel()
	inEachWorld(t, func(t *testing.T, w *world) {
		w.faults["pay"] = []string{"timeout"}
		_, _ = w.deliver(w.steps("pay"))
		time.Sleep(3 * day)
		w.plan.Mode = store.Reconcile // The provider no longer knows the key.
		forget := rules.Override{
			Action: rules.ActionForget, Operator: "ann", Reason: "tidy",
			NewOwner: "ann",
		}
		if err := w.decide(forget); !errors.Is(err, dedupe.ErrRefused) {
			t.Errorf("got %v, want %v", err, dedupe.ErrRefused)
		}
		_, _ = w.deliver(w.steps("pay"))
		w.want("effects", &w.effects, "pay")
	}, "SameKey")
}

func TestDoTellsAHalfDoneFailure(t *testing.T) {
	t.Parallel()
	inEachWorld(t, func(t *testing.T, w *world) {
		w.faults["pay"] = []string{"decline"}
		_, _ = w.deliver(w.steps("debit", "pay"))
		if err := w.decide(rules.Resolve{
			To: store.StateFailed, Operator: "ann", Reason: "stop",
			NewOwner: "ann",
		}); err != nil {
			t.Fatal(err)
		}
		_, err := w.deliver(w.steps("debit", "pay"))
		if f, ok := errors.AsType[*dedupe.FailedError](err); !ok || !f.HalfDone {
			t.Errorf("got %v after the effects %v, want a half-done failure", err, w.effects)
		}
	}, "LookUp")
}

// decide applies a person's decision.
func (w *world) decide(ev rules.Event) error {
	_, err := ledgertest.Engine(ledgertest.Twin(w.t, w.ledger, w.line.Register)).Apply(w.t.Context(), w.record(), ev)
	return err
}
