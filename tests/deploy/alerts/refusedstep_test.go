//go:build long

package alerts_test

import (
	"context"
	"testing"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
)

// fallsBackWithStep returns a handler whose marked refunds fail once at the first bank, and then try a second bank
// without dedupe.Fallback.
func fallsBackWithStep(w *harness) consumer.Handler {
	return consumer.JSON(func(ctx context.Context, op *dedupe.Operation, r refund) (string, error) {
		pay := func(context.Context, string) (string, error) {
			if r.Fault != "" && op.Attempt() == 1 {
				return "", dedupe.NotCommitted(errBroken)
			}
			w.paid.Store(r.ID, true)
			return "re_" + r.ID, nil
		}
		id, err := dedupe.Step(ctx, op, "pay", pay)
		if err != nil {
			return dedupe.Step(ctx, op, "backup", pay)
		}
		return id, nil
	})
}

func TestOneRefusedStepPagesAtOnce(t *testing.T) {
	t.Parallel()
	for on, platform := range platforms {
		t.Run(platform, func(t *testing.T) {
			t.Parallel()
			rec := record(t, on, scenario{
				prepare: func(w *harness) {
					w.recovery, w.handler = dedupe.SameKey(dedupe.Forever), fallsBackWithStep(w)
				},
				begin: func(w *harness) { w.send(1, "acme", flaky) },
			}, row{}, 15)
			wantAlarm(t, rec, failingAlarm, 2)
			if on != onLambda && *promtool != "" {
				evaluate(t, rec, noPageUntil(warmUp), pages("ClaimonceOperationsFailing", warmUp+3, rec.minutes))
			}
		})
	}
}
