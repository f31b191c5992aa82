package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// unprotectedRecoveries returns every recovery. Their lookup functions never find a payment, as when the bank has
// renamed its id field, so nothing but the engine prevents a second request.
func unprotectedRecoveries() map[string]dedupe.Recovery {
	findNothing := workertest.FixedLookup(false, nil)
	return map[string]dedupe.Recovery{
		"Lookup":            reconcile.Lookup(time.Minute, findNothing),
		"Void":              reconcile.Void(time.Minute, findNothing),
		"reconcile.SameKey": reconcile.Lookup(time.Minute, reconcile.SameKey("pay", oneDay)),
		"SameKey":           dedupe.SameKey(oneDay),
		"AtMostOnce":        dedupe.AtMostOnce(),
		"AtLeastOnce":       dedupe.AtLeastOnce(),
	}
}

func stepReturning(id string, err error) workertest.Handler {
	return workertest.SingleStepHandler(func(context.Context, *dedupe.Operation, order) (string, error) {
		return id, err
	})
}

func TestStepWithUnclearResultIsNeitherCompletedNorRepeated(t *testing.T) {
	t.Parallel()
	longPrefix := strings.Repeat("x", 2000) // The stored reason is truncated, so no rule may depend on its text.
	for mistake, handler := range map[string]workertest.Handler{
		"empty id":                     stepReturning("", nil),
		"wrapped nil":                  stepReturning("id", dedupe.NotCommitted(nil)),
		"wrapped nil in a long error":  stepReturning("", fmt.Errorf("%s: %w", longPrefix, dedupe.NotCommitted(nil))),
		"Unknown(nil) in a long error": stepReturning("", fmt.Errorf("%s: %w", longPrefix, dedupe.Unknown(nil))),
		"panic after an empty id": func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
			_, err := stepReturning("", nil)(ctx, op, o)
			panic(err)
		},
	} {
		for name, recovery := range unprotectedRecoveries() {
			t.Run(mistake+" under "+name, func(t *testing.T) {
				inBubble(t, func(t *testing.T, h *harness) {
					h.Config.Recovery, h.Handle = recovery, handler
					h.Queue.Send(message("k", `{}`))
					h.RunWorkerFor(20 * time.Minute)
					h.WantRuns("k", 1)
					h.WantState("k", store.StateUnknown)
					rec, err := h.Store.Load(t.Context(), keyOf("k"))
					basetest.Must(t, err)
					basetest.WantEqual(t, "reason code", rec.ReasonCode, store.ReasonUnclearResult)
					basetest.WantEqual(t, "AwaitsLookup", rec.AwaitsLookup(), false)
				})
			})
		}
	}
}

func TestUnclearResultBlocksItsGroupForHalfAnHourAtMost(t *testing.T) {
	t.Parallel()
	wantGroupUnblockedInHalfAnHour(t, func(ctx context.Context, op *dedupe.Operation) (string, error) {
		return stepReturning("", nil)(ctx, op, order{})
	})
}

func TestJobThatWrapsNilIsNeitherCompletedNorRetried(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		err  error
		want store.State
	}{
		"RetryAfter":          {dedupe.RetryAfter(nil, time.Minute), store.StateRetryable},
		"Unavailable":         {dedupe.Unavailable(nil), store.StateRetryable},
		"GiveUp":              {dedupe.GiveUp(dedupe.Permanent(nil), nil), store.StateRetryable},
		"Unknown":             {dedupe.Unknown(nil), store.StateUnknown},
		"joined with Unknown": {errors.Join(dedupe.Unknown(errPlain), dedupe.NotCommitted(nil)), store.StateUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(_ *testing.T, h *harness) {
				h.SetJobHandler(func(context.Context, order) error { return c.err })
				h.Queue.Send(message("k", `{}`))
				h.RunWorkerFor(time.Hour)
				h.WantRuns("k", 1)
				h.WantState("k", c.want)
			})
		})
	}
}

func TestWrappedNilDoesNotRepeatAPaymentOutsideAStep(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]store.State{"Lookup": store.StateRetryable, "AtMostOnce": store.StateUnknown} {
		inBubble(t, func(_ *testing.T, h *harness) {
			h.Config.Recovery = unprotectedRecoveries()[name]
			h.Handle = workertest.HandlerFailingWith(dedupe.Unavailable(nil))
			h.Queue.Send(message("k", `{}`))
			h.RunWorkerFor(time.Hour)
			h.WantRuns("k", 1)
			h.WantState("k", want)
		})
	}
}

// This success looks like a dropped error, but a retry would pay the store credit and then the refund too.
func TestFallbackOutsideAStepIsLeftToAnOperator(t *testing.T) {
	t.Parallel()
	inBubble(t, func(_ *testing.T, h *harness) {
		h.Config.Recovery = dedupe.AtMostOnce()
		h.Handle = func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
			_, _ = stepReturning("", dedupe.Unavailable(errBroken))(ctx, op, o)
			return "store credit", nil
		}
		h.Queue.Send(message("k", `{}`))
		h.RunWorkerFor(time.Hour)
		h.WantRuns("k", 1)
		h.WantState("k", store.StateUnknown)
		h.WantDeadLetter("m-k", deadletter.OutcomeUnknown)
	})
}

func TestHandlerThatIgnoresAnOutageIsSlowedDown(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Recovery = dedupe.AtMostOnce()
		h.Handle = func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
			_, _ = stepReturning("", dedupe.Unavailable(errBroken))(ctx, op, o)
			return "done", nil
		}
		h.SendMany("k", 500)
		h.RunWorkerFor(time.Minute)
		if runs := len(h.IDsInRunOrder()); runs > 250 {
			t.Errorf("got %d operations that need an operator, want most of the 500 to wait", runs)
		}
	})
}

func TestInterruptedLookupIsTrustedOnlyIfItFindsThePayment(t *testing.T) {
	t.Parallel()
	for found, want := range map[bool]store.State{true: store.StateCompleted, false: store.StateUnknown} {
		inBubble(t, func(_ *testing.T, h *harness) {
			h.SetCallHandler(func(context.Context, string, order) (string, error) { return "", errPlain })
			h.UseLookup(func(ctx context.Context, _ reconcile.Query) (string, bool, error) {
				<-ctx.Done()
				return "id", found, nil
			})
			h.Queue.Send(message("k", `{}`))
			h.RunWorkerFor(time.Hour)
			h.WantRuns("k", 1)
			h.WantState("k", want)
		})
	}
}

func TestCallRejectsOnlyAtLeastOnce(t *testing.T) {
	t.Parallel()
	call := consumer.Call(func(context.Context, string, order) (string, error) { return "id", nil })
	for name, recovery := range unprotectedRecoveries() {
		h := workertest.NewHarness(t)
		_, err := workertest.NewConsumer(operation, h.Queue, h.Store, call, consumer.Config{Recovery: recovery})
		if want := name == "AtLeastOnce"; (err != nil) != want {
			t.Errorf("%s: got %v, want an error: %t", name, err, want)
		}
	}
}
