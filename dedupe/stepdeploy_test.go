package dedupe_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

const day = 24 * time.Hour

// The provider remembers keys for a day. No Recovery here allows a blind repeat after that.
func TestAnotherRecoveryKeepsTheProvidersMemory(t *testing.T) {
	t.Parallel()
	for _, name := range []string{
		"SameKey to AtMostOnce", "SameKey to LookUp", "SameKey to Void", "SameKey finder to SameKey", "no change",
	} {
		t.Run(name, func(t *testing.T) {
			inEachWorld(t, func(t *testing.T, w *world) {
				before, after := dedupe.SameKey(day), dedupe.SameKey(day)
				switch name {
				case "SameKey to AtMostOnce":
					after = dedupe.AtMostOnce()
				case "SameKey to LookUp":
					after = reconcile.LookUp(time.Minute, reconcile.Step("pay", w.find))
				case "SameKey to Void":
					after = reconcile.Void(time.Minute, reconcile.Step("pay", w.find))
				case "SameKey finder to SameKey":
					before = reconcile.LookUp(time.Minute, reconcile.SameKey("pay", day))
				}
				w.recovery = before
				w.faults["pay"] = []string{"timeout", "down"}
				_, _ = w.deliver(w.steps("pay"))
				if name == "SameKey finder to SameKey" { // The reconciler makes it retryable, and no message comes.
					if err := w.reconcile(); err != nil {
						t.Fatal(err)
					}
				}
				time.Sleep(3 * day)
				// The provider no longer honours the key, but a search finds it.
				w.plan.Mode, w.faults["pay"] = store.Reconcile, nil
				w.recovery = after
				_, _ = w.deliver(w.steps("pay"))
				w.want("effects", &w.effects, "pay")
			}, "SameKey")
		})
	}
}

// A Void deployment takes the record, its finder fails, and the deployment is rolled back.
func TestSameKeyFinderRepeatsNothingAfterAVoid(t *testing.T) {
	t.Parallel()
	inEachWorld(t, func(t *testing.T, w *world) { // The provider honours keys.
		old := reconcile.LookUp(time.Minute, reconcile.SameKey("pay", day))
		w.recovery = old
		w.faults["pay"] = []string{"timeout"}
		_, _ = w.deliver(w.steps("pay"))
		fails := func(context.Context, reconcile.Question) (string, bool, error) { return "", false, errNoFunds }
		w.recovery = reconcile.Void(time.Minute, reconcile.Step("pay", fails))
		_, _ = w.deliver(w.steps("pay"))
		w.recovery = old
		_, _ = w.deliver(w.steps("pay"))
		w.want("effects", &w.effects, "pay")
	}, "SameKey")
}

// reconcile lets the finders answer once, without a delivery.
func (w *world) reconcile() error {
	l, err := ledgertest.Engine(w.ledger).With(w.recovery)
	if err == nil && !engine.PlanOf(w.recovery).Finders.AskIfDue(w.t.Context(), l, w.record()) {
		err = errors.New("the finders did not answer")
	}
	return err
}
