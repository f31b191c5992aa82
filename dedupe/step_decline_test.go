package dedupe_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

func TestDeclineThatTheHandlerHasSeenSurvivesACrash(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(_ *testing.T, w *harness) {
		w.faults["pay"] = []string{"decline"} // A second request would be paid.
		released := false
		w.finish(func(ctx context.Context, op *dedupe.Operation) (string, error) {
			id, err := w.step(ctx, op, "pay")
			if !errors.Is(err, dedupe.ErrDeclined) {
				return id, err
			}
			if !released {
				released = true
				w.crash()
			}
			return "declined", nil
		})
		w.wantRequests("pay")
		w.wantFinal("", "completed")
	})
}

// declineAsStoreFails runs a step with a timeout of five seconds. The store fails just as the provider declines.
func declineAsStoreFails(ctx context.Context, w *harness, op *dedupe.Operation, outage time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	_, err := dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) {
		w.faultyStore.SetPersistentFault(dedupetest.LoseRequest)
		time.AfterFunc(outage, func() { w.faultyStore.SetPersistentFault(dedupetest.NoFault) })
		return "", dedupe.Permanent(errNoFunds)
	})
	return err
}

func TestDeclineIsStoredEvenAfterTheStepsDeadline(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		_, _ = w.deliver(func(ctx context.Context, op *dedupe.Operation) (string, error) {
			err := declineAsStoreFails(ctx, w, op, 8*time.Second)
			steps := w.record().Steps
			if !errors.Is(err, dedupe.ErrDeclined) || len(steps) != 1 || steps[0].State != store.StepDeclined {
				t.Errorf("got %v and the stored steps %+v, want ErrDeclined and a declined step", err, steps)
			}
			return "declined", nil
		})
		w.wantFinal("", "completed")
	})
}

func TestDeclineThatCannotBeStoredEndsTheAttempt(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		fallbacks := 0
		handler := func(ctx context.Context, op *dedupe.Operation) (string, error) {
			if err := declineAsStoreFails(ctx, w, op, 40*time.Second); errors.Is(err, dedupe.ErrDeclined) {
				t.Errorf("got %v, want an error that the handler cannot take for a final decline", err)
			}
			_, _ = w.fallback(ctx, op, "backup")
			fallbacks++ // AtMostOnce allows a payment outside a step, so the handler must not run again.
			return "done", nil
		}
		_, _ = w.deliver(handler)
		_, _ = w.deliver(handler)
		if fallbacks != 1 {
			t.Errorf("got %d fallbacks, want 1", fallbacks)
		}
		w.wantFinal("", "listed")
	}, "AtMostOnce")
}

func TestOperatorEndsTheDoubtThatFollowedAStoredDecline(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(_ *testing.T, w *harness) {
		w.faults["pay"] = []string{"decline"}
		_, _ = w.deliver(func(ctx context.Context, op *dedupe.Operation) (string, error) {
			_, err := w.step(ctx, op, "pay")
			return "", fmt.Errorf("pay: %s", err.Error()) // This turns the decline into a plain error.
		})
		w.wantFinal("", "listed")
		w.resolve(w.record())
		_, _ = w.deliver(w.steps("pay"))
		w.wantRequests("pay")
		w.wantFinal("", "failed")
	}, "AtMostOnce")
}
