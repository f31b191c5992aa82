package dedupe_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// Each of these handlers goes on after its step "pay" has returned an error or panicked.
var careless = map[string]func(w *world) payout{
	"retry loop": func(w *world) payout {
		return func(ctx context.Context, op *dedupe.Operation) (id string, err error) {
			for range 3 {
				if id, err = w.step(ctx, op, "pay"); err == nil {
					break
				}
			}
			return id, err
		}
	},
	"fallback":            fallingBack,
	"swallowed error":     replacingTheError(nil),
	"Unavailable instead": replacingTheError(dedupe.Unavailable(errors.New("try later"))),
	"Permanent instead":   replacingTheError(dedupe.Permanent(errors.New("give up"))),
	"recovered panic": func(w *world) payout {
		return func(ctx context.Context, op *dedupe.Operation) (id string, err error) {
			defer func() {
				if recover() != nil {
					_, _ = w.step(ctx, op, "backup")
				}
			}()
			return w.step(ctx, op, "pay")
		}
	},
}

func fallingBack(w *world) payout {
	return func(ctx context.Context, op *dedupe.Operation) (string, error) {
		if id, err := w.step(ctx, op, "pay"); err == nil {
			return id, nil
		}
		return w.step(ctx, op, "backup")
	}
}

func replacingTheError(instead error) func(*world) payout {
	return func(w *world) payout {
		return func(ctx context.Context, op *dedupe.Operation) (string, error) {
			if id, err := w.step(ctx, op, "pay"); err == nil {
				return id, nil
			}
			return "", instead
		}
	}
}

func TestStepInDoubtEndsTheAttempt(t *testing.T) {
	t.Parallel()
	for name, handler := range careless {
		for _, fault := range []string{"timeout", "lost", "panic", "crash", "long id"} {
			t.Run(name+", "+fault, func(t *testing.T) {
				inEachWorld(t, func(t *testing.T, w *world) {
					w.faults["pay"] = []string{fault}
					if reply, err := w.deliver(handler(w)); err == nil || reply.Next != dedupe.NextRetry {
						t.Errorf("got %+v, %v; want an error and a retry", reply, err)
					}
					w.wantRequests("pay")
					if rec := w.record(); rec.State == store.StateRetryable && !rec.MayHaveEffect {
						t.Error("the record says that nothing happened")
					}
					if got := w.finish(handler(w)).Value; got != "id-pay" {
						t.Errorf("got the result %q, want id-pay", got)
					}
					w.wantEnd("pay", "completed")
				})
			})
		}
	}
}

// The second attempt cannot fall back, because the first one may have paid.
func TestErrorAfterAnEarlierDoubtEndsTheAttempt(t *testing.T) {
	t.Parallel()
	for _, first := range []string{"timeout", "crash"} {
		for _, second := range []string{"down", "new key"} {
			inEachWorld(t, func(_ *testing.T, w *world) {
				w.faults["pay"] = []string{first, second}
				w.finish(fallingBack(w))
				w.wantRequests("pay pay pay")
				w.wantEnd("pay", "completed")
			}, "AtLeastOnce", "SameKey")
		}
	}
}

func TestStepThatWasNotBegunAllowsARetryOrAFallback(t *testing.T) {
	t.Parallel()
	for name, requests := range map[string]string{"retry loop": "pay pay", "fallback": "pay backup"} {
		inEachWorld(t, func(t *testing.T, w *world) {
			w.faults["pay"] = []string{"down"}
			if _, err := w.deliver(careless[name](w)); err != nil {
				t.Error(err)
			}
			w.wantRequests(requests)
			w.wantEnd(strings.Fields(requests)[1], "completed")
		})
	}
}

// The first bank is back for the second attempt, but the other one has paid.
func TestInterruptedFallbackKeepsTheFirstChoiceFromRunning(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"timeout", "crash"} {
		inEachWorld(t, func(_ *testing.T, w *world) {
			w.faults["pay"], w.faults["backup"] = []string{"down"}, []string{fault}
			w.finish(fallingBack(w))
			w.wantEnd("backup", "completed")
		})
	}
}

func TestStepsRunOneAtATime(t *testing.T) {
	t.Parallel()
	inEachWorld(t, func(t *testing.T, w *world) {
		w.faults["pay"] = []string{"slow"}
		var refusal error
		both := func(ctx context.Context, op *dedupe.Operation) (string, error) {
			var wg sync.WaitGroup
			wg.Go(func() { _, _ = w.step(ctx, op, "pay") })
			time.Sleep(time.Millisecond)
			_, refusal = w.step(ctx, op, "debit")
			wg.Wait()
			return "", dedupe.Unavailable(refusal)
		}
		_, _ = w.deliver(both)
		wantMisuse(t, refusal, "one after the other")
		w.wantRequests("pay")
		w.finish(both) // Now the first step is quick.
		w.wantEnd("pay debit", "completed")
	})
}

func TestHandlerCannotCompleteWhileItsStepRuns(t *testing.T) {
	t.Parallel()
	inEachWorld(t, func(t *testing.T, w *world) {
		w.faults["pay"] = []string{"slow"}
		hasty := func(ctx context.Context, op *dedupe.Operation) (string, error) {
			go func() { _, _ = w.step(ctx, op, "pay") }()
			time.Sleep(time.Millisecond)
			return "", nil
		}
		if _, err := w.deliver(hasty); err == nil {
			t.Error("the operation completed before its step had ended")
		}
		w.finish(hasty)
		w.wantEnd("pay", "completed")
	})
}
