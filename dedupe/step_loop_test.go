package dedupe_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
)

// payAll returns a handler that continues after a failed step, and ends with the result of combining the errors.
func payAll(w *harness, combine func(errs ...error) error) handlerFunc {
	return func(ctx context.Context, op *dedupe.Operation) (string, error) {
		var errs []error
		for _, seller := range []string{"ann", "bob", "cy"} {
			_, err := w.step(ctx, op, "pay/"+seller)
			errs = append(errs, err)
		}
		return "done", combine(errs...)
	}
}

func TestLoopThatContinuesAfterAFailedItemPaysEveryItemOnARetry(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(_ *testing.T, w *harness) {
		w.faults["pay/bob"] = []string{"down"}
		w.finish(payAll(w, errors.Join))
		w.wantFinal("pay/ann pay/bob pay/cy", "completed")
	})
}

func TestLoopThatIgnoresAFailedItemDoesNotComplete(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(_ *testing.T, w *harness) {
		w.faults["pay/bob"] = []string{"down"}
		handler := payAll(w, func(...error) error { return nil })
		_, _ = w.deliver(handler)
		w.wantFinal("pay/ann", "listed")
		w.resolve(w.record())
		w.finish(handler)
		w.wantFinal("pay/ann pay/bob pay/cy", "completed")
	}, "SameKey", "AtMostOnce", "Lookup", "Void")
}

func TestLoopContinuesAfterADeclinedItem(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(_ *testing.T, w *harness) {
		w.faults["pay/bob"] = []string{"decline"}
		w.finish(payAll(w, func(...error) error { return nil }))
		w.wantFinal("pay/ann pay/cy", "completed")
	})
}

func TestFailedItemMayHaveAFallback(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(_ *testing.T, w *harness) {
		w.faults["pay/ann"] = []string{"down"}
		w.finish(func(ctx context.Context, op *dedupe.Operation) (string, error) {
			if _, err := w.firstOf(w.fallback, "pay/ann", "backup/ann")(ctx, op); err != nil {
				return "", err
			}
			return w.step(ctx, op, "pay/bob")
		})
		w.wantFinal("backup/ann pay/bob", "completed")
	})
}

// A handler may return only its last error, or act on an error that it recognizes.
func TestNextItemsErrorKeepsTheTimingOfTheFailureButNotItsIdentity(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		_, _ = w.deliver(func(ctx context.Context, op *dedupe.Operation) (string, error) {
			_, _ = dedupe.Step(ctx, op, "pay/ann", func(context.Context, string) (string, error) {
				return "", dedupe.RetryAfter(dedupe.Unavailable(errNoFunds), time.Hour)
			})
			_, err := w.step(ctx, op, "pay/bob")
			if delay, outage := engine.RetryDelayOf(err); errors.Is(err, errNoFunds) || delay != time.Hour || !outage {
				t.Errorf("got %v with a delay of %v and outage=%t, want a new error, an hour and true",
					err, delay, outage)
			}
			return "", err
		})
		w.wantFinal("", "retryable")
	})
}
