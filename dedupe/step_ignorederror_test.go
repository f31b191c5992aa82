package dedupe_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

func TestIgnoringTheLastStepsErrorNeedsAnOperator(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		w.faults["pay"] = []string{"down"}
		credits := 0
		handler := func(ctx context.Context, op *dedupe.Operation) (string, error) {
			if _, err := w.step(ctx, op, "pay"); err != nil {
				credits++ // a fallback outside any step
			}
			return "done", nil
		}
		if _, err := w.deliver(handler); err == nil || !strings.Contains(err.Error(), "the step pay, whose error") {
			t.Errorf("got %v, want an error that names the step", err)
		}
		if log := w.log.String(); !strings.Contains(log, "ignored_err=maintenance") {
			t.Errorf("got the log %q, want the error that the handler ignored", log)
		}
		_, _ = w.deliver(handler)
		if rec := w.record(); rec.State != store.StateUnknown || !rec.SuccessRejected || credits != 1 {
			t.Errorf("got %v, SuccessRejected=%t and %d credits, want unknown, true and 1",
				rec.State, rec.SuccessRejected, credits)
		}
		w.wantFinal("", "listed")
		w.resolve(w.record()) // The operator has reversed the credit.
		w.finish(handler)
		w.wantFinal("pay", "completed")
	}, "SameKey", "AtMostOnce", "Lookup", "Void")
}

func TestIgnoringTheLastStepsErrorIsRetriedUnderAtLeastOnce(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(_ *testing.T, w *harness) {
		w.faults["pay"] = []string{"down"}
		w.finish(func(ctx context.Context, op *dedupe.Operation) (string, error) {
			_, _ = w.step(ctx, op, "pay")
			return "done", nil
		})
		w.wantFinal("pay", "completed")
	}, "AtLeastOnce")
}

// This is the advice of docs/steps.md for an optional step.
func TestOptionalLastStepIsSkippedByDecliningIt(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(_ *testing.T, w *harness) {
		w.finish(func(ctx context.Context, op *dedupe.Operation) (string, error) {
			id, err := w.step(ctx, op, "pay")
			if err != nil {
				return "", err
			}
			_, err = dedupe.Step(ctx, op, "release", func(context.Context, string) (string, error) {
				return "", dedupe.Permanent(dedupe.Unavailable(errors.New("maintenance")))
			})
			if errors.Is(err, dedupe.ErrDeclined) {
				return id, nil
			}
			return id, err
		})
		w.wantFinal("pay", "completed")
	})
}
