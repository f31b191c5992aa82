package dedupe_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
)

// fallback is like step, but calls Fallback.
func (w *harness) fallback(ctx context.Context, op *dedupe.Operation, name string) (string, error) {
	return dedupe.Fallback(ctx, op, name, func(_ context.Context, key string) (string, error) {
		return w.request(name, key)
	})
}

type stepCall = func(ctx context.Context, op *dedupe.Operation, name string) (string, error)

// firstOf returns a handler that tries the named steps until one succeeds. It uses next for all but the first.
func (w *harness) firstOf(next stepCall, names ...string) handlerFunc {
	return func(ctx context.Context, op *dedupe.Operation) (string, error) {
		id, err := w.step(ctx, op, names[0])
		for _, name := range names[1:] {
			if err != nil {
				id, err = next(ctx, op, name)
			}
		}
		return id, err
	}
}

// thenDebit returns a handler that runs the step "debit" after h has succeeded.
func (w *harness) thenDebit(h handlerFunc) handlerFunc {
	return func(ctx context.Context, op *dedupe.Operation) (string, error) {
		if _, err := h(ctx, op); err != nil {
			return "", err
		}
		return w.step(ctx, op, "debit")
	}
}

func TestStepCannotFollowAFailedStep(t *testing.T) {
	t.Parallel()
	for _, names := range [][2]string{{"pay", "debit"}, {"pay/bob", "debit/bob"}, {"pay/bob", "pay/cy"}} {
		forEachHarness(t, func(_ *testing.T, w *harness) {
			w.faults[names[0]] = []string{"down", "new key"}
			w.finish(func(ctx context.Context, op *dedupe.Operation) (string, error) {
				_, first := w.step(ctx, op, names[0])
				_, second := w.step(ctx, op, names[1])
				return "done", errors.Join(first, second)
			})
			w.wantFinal(names[0]+" "+names[1], "completed")
		})
	}
}

func TestFallbackReplacesAFailedOrDeclinedStep(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"down", "new key", "decline"} {
		forEachHarness(t, func(t *testing.T, w *harness) {
			w.faults["pay"], w.faults["pay/b"] = []string{fault}, []string{fault}
			w.faults["debit"] = []string{"down"} // The retry must not return to the first two.
			w.finish(w.thenDebit(w.firstOf(w.fallback, "pay", "pay/b", "backup/b")))
			w.wantRequests("pay pay/b backup/b debit debit")
			w.wantFinal("backup/b debit", "completed")
			if strings.Contains(w.log.String(), "alert=") {
				t.Errorf("got the log %q, want no alert", w.log.String())
			}
		})
	}
}

func TestFailedStepMayRunAgainAfterItsFallbackHasFailed(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		w.faults["pay"], w.faults["backup"] = []string{"down"}, []string{"down"}
		_, err := w.deliver(w.thenDebit(func(ctx context.Context, op *dedupe.Operation) (string, error) {
			_, _ = w.firstOf(w.fallback, "pay", "backup")(ctx, op)
			return w.step(ctx, op, "pay")
		}))
		if err != nil {
			t.Error(err)
		}
		w.wantFinal("pay debit", "completed")
	})
}

func TestReplacedStepCannotRunAfterItsFallback(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		w.faults["pay"] = []string{"down"}
		for range 2 { // The second attempt skips the step and replays the fallback.
			_, err := w.deliver(func(ctx context.Context, op *dedupe.Operation) (string, error) {
				_, _ = w.firstOf(w.fallback, "pay", "backup")(ctx, op)
				return w.step(ctx, op, "pay")
			})
			wantMisuse(t, err, "the step pay has been replaced")
		}
		w.wantRequests("pay backup")
	}, "AtLeastOnce", "SameKey", "Lookup", "Void")
}

// This also exposes a handler that uses Fallback for independent steps, before a failure can leave one of them unpaid.
func TestFallbackCannotFollowASuccess(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		for range 2 { // The second attempt replays the success.
			_, err := w.deliver(func(ctx context.Context, op *dedupe.Operation) (string, error) {
				_, _ = w.step(ctx, op, "pay")
				return w.fallback(ctx, op, "backup")
			})
			wantMisuse(t, err, "the step pay has succeeded")
		}
		w.wantRequests("pay")
	}, "AtLeastOnce", "SameKey", "Lookup", "Void")
}

func TestFirstStepMayBeAFallback(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(_ *testing.T, w *harness) {
		w.finish(func(ctx context.Context, op *dedupe.Operation) (string, error) { return w.fallback(ctx, op, "pay") })
		w.wantFinal("pay", "completed")
	})
}

func TestNextItemsFallbackDoesNotReplaceAFailedItem(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(_ *testing.T, w *harness) {
		w.faults["pay/bob"], w.faults["backup/bob"] = []string{"down"}, []string{"down"}
		w.finish(func(ctx context.Context, op *dedupe.Operation) (_ string, all error) {
			for _, seller := range []string{"ann", "bob", "cy"} {
				_, err := w.firstOf(w.fallback, "pay/"+seller, "backup/"+seller)(ctx, op)
				all = errors.Join(all, err)
			}
			return "done", all
		})
		w.wantFinal("pay/ann pay/bob pay/cy", "completed")
	})
}

func TestFallbackCannotReplaceAnotherItemsStep(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		w.faults["pay/bob"] = []string{"down"}
		_, err := w.deliver(w.firstOf(w.fallback, "pay/bob", "backup/cy"))
		if err == nil || !strings.Contains(err.Error(), "must end with /bob") {
			t.Errorf("got %v, want a refusal that names the item", err)
		}
		w.wantRequests("pay/bob")
	})
}

func TestRefusedStepIsNotForgottenIfTheFailedStepIsRepeated(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(_ *testing.T, w *harness) {
		w.faults["pay/bob"] = []string{"down"}
		w.finish(func(ctx context.Context, op *dedupe.Operation) (string, error) {
			id, err := w.step(ctx, op, "pay/bob")
			_, _ = w.step(ctx, op, "pay/cy")
			if err != nil {
				return w.step(ctx, op, "pay/bob")
			}
			return id, nil
		})
		w.wantFinal("pay/bob pay/cy", "completed")
	})
}

func TestIgnoringASkippedStepDoesNotComplete(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(_ *testing.T, w *harness) {
		w.faults["pay"], w.faults["backup"] = []string{"down"}, []string{"decline"}
		_, _ = w.deliver(func(ctx context.Context, op *dedupe.Operation) (string, error) {
			_, _ = w.firstOf(w.fallback, "pay", "backup")(ctx, op)
			return "", dedupe.NotCommitted(errBankDown)
		})
		_, _ = w.deliver(func(ctx context.Context, op *dedupe.Operation) (string, error) {
			_, _ = w.step(ctx, op, "pay")
			return "done", nil
		})
		w.wantFinal("", "listed")
	}, "SameKey", "AtMostOnce", "Lookup", "Void")
}

// A record does not say whether its fallback was begun by Fallback or, in an earlier release, by Step.
func TestStepFinishesAFallbackThatAnEarlierAttemptBegan(t *testing.T) {
	t.Parallel()
	for step, fault := range map[string]string{"backup/b": "timeout", "debit": "down"} {
		forEachHarness(t, func(t *testing.T, w *harness) {
			w.faults = map[string][]string{"pay": {"down"}, "pay/b": {"down"}, step: {fault}}
			_, _ = w.deliver(w.thenDebit(w.firstOf(w.fallback, "pay", "pay/b", "backup/b")))
			w.finish(w.thenDebit(w.firstOf(w.step, "pay", "pay/b", "backup/b")))
			w.wantFinal("backup/b debit", "completed")
			if strings.Contains(w.log.String(), "step_refused") {
				t.Errorf("got the log %q, want no refusal", w.log.String())
			}
		})
	}
}

func TestOnlyTheFirstRefusalRaisesAnAlert(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		const advice = "only if backup replaces pay, change its dedupe.Step to dedupe.Fallback"
		w.faults["pay"] = []string{"down", "down"}
		for range 2 {
			_, err := w.deliver(w.firstOf(w.step, "pay", "backup"))
			if err == nil || !strings.Contains(err.Error(), advice) {
				t.Errorf("got %v, want an error with %q", err, advice)
			}
			log := w.log.String()
			if strings.Count(log, "alert=ClaimonceOperationsFailing cause=step_refused") != 1 ||
				!strings.Contains(log, advice) {
				t.Errorf("got the log %q, want one alert with %q", log, advice)
			}
		}
		w.wantFinal("", "retryable")
	})
}

func TestFallbackNeedsAnOperation(t *testing.T) {
	t.Parallel()
	_, err := dedupe.Fallback(t.Context(), nil, "backup", nil)
	wantMisuse(t, err, "call Fallback from a handler")
}
