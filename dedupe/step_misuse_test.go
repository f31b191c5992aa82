package dedupe_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/store"
)

// ignoringErrors returns a handler that runs the named steps and reports success even if they fail.
func ignoringErrors(w *harness, names ...string) handlerFunc {
	return func(ctx context.Context, op *dedupe.Operation) (string, error) {
		for _, name := range names {
			_, _ = w.step(ctx, op, name)
		}
		return "", nil
	}
}

func TestMisuseIsRejectedBeforeTheEffectAndCannotBeSwallowed(t *testing.T) {
	t.Parallel()
	var rounds []string
	for i := range 40 {
		rounds = append(rounds, fmt.Sprint("pay/inv_", i))
	}
	for advice, c := range map[string]struct{ steps, effects []string }{
		"looks like a loop index":   {[]string{"pay/0", "pay/1"}, nil},
		"1 to 128 printable":        {[]string{"pay/inv_1", "pay/Müller"}, []string{"pay/inv_1"}},
		"the id after pay/":         {[]string{"pay/"}, nil},
		"name each iteration after": {[]string{"pay", "pay", "debit"}, []string{"pay"}},
		"at most 32 steps":          {rounds, rounds[:32]},
		"1 to 64 characters":        {[]string{"pay", "pay back", "debit"}, []string{"pay"}},
	} {
		t.Run(advice, func(t *testing.T) {
			forEachHarness(t, func(t *testing.T, w *harness) {
				_, err := w.deliver(ignoringErrors(w, c.steps...))
				wantMisuse(t, err, advice)
				w.finish(ignoringErrors(w, c.steps...))
				w.wantRequests(strings.Join(c.effects, " "))
				w.wantFinal(strings.Join(c.effects, " "), "listed")
			})
		})
	}
}

func TestStepWithoutALookupIsRejected(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		_, err := w.deliver(ignoringErrors(w, "mail", "pay"))
		wantMisuse(t, err, `mail has no lookup function; pass reconcile.Step("mail", find) to reconcile.`+w.policy.Name)
		w.wantFinal("", "listed")
	}, "Lookup", "Void")
}

func TestStepNeedsAnOperation(t *testing.T) {
	t.Parallel()
	_, err := dedupe.Step(t.Context(), nil, "pay", nil)
	wantMisuse(t, err, "call Step from a handler")
}

// A deployment changes the handler's steps between two attempts. Reverting the change lets the operation continue.
func TestRenamedOrMovedStepIsRejected(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ fault, steps string }{
		"a completed step is renamed":    {"down", "debit pay"},
		"a completed step is moved":      {"down", "pay reserve"},
		"a completed step is removed":    {"down", "pay"},
		"a new step is prepended":        {"down", "debit reserve pay"},
		"an interrupted step is renamed": {"timeout", "reserve debit"},
		"a crashed step is renamed":      {"crash", "reserve debit"},
	} {
		t.Run(name, func(t *testing.T) {
			forEachHarness(t, func(t *testing.T, w *harness) {
				w.faults["pay"] = []string{c.fault}
				_, _ = w.deliver(w.steps("reserve", "pay"))
				w.finish(ignoringErrors(w, strings.Fields(c.steps)...))
				w.wantRequests("reserve pay")
				const advice = "change it back, because a call that is now outside a step repeats on every retry"
				if rec := w.record(); !strings.Contains(rec.Reason, advice) && w.policy.Name != "AtMostOnce" {
					t.Errorf("got reason %q, want advice to revert the handler", rec.Reason)
				}
				w.finish(w.steps("reserve", "pay"))
				w.wantFinal("reserve pay", "completed")
			})
		})
	}
}

func TestNestedStepIsRejected(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		_, err := w.deliver(func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "reserve", func(ctx context.Context, key string) (string, error) {
				_, _ = w.step(ctx, op, "pay")
				return w.request("reserve", key)
			})
		})
		wantMisuse(t, err, "pay began before reserve had returned")
		w.finish(w.steps("reserve", "pay"))
		w.wantRequests("reserve pay")
	})
}

// A retry skips completed steps, so any message or transactional write made inside a step would be lost.
func TestSendAndTransactionAreRejectedInsideAStep(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		_, err := w.deliver(func(ctx context.Context, op *dedupe.Operation) (string, error) {
			id, err := dedupe.Step(ctx, op, "pay", func(ctx context.Context, key string) (string, error) {
				wantMisuse(t, outbox.Send(ctx, op, dedupe.OutboxMessage{To: "inside"}), "after the step pay")
				wantMisuse(t, op.CompleteWith(nil), "after the step pay")
				return w.request("pay", key)
			})
			return id, errors.Join(err, outbox.Send(ctx, op, dedupe.OutboxMessage{To: "after"}))
		})
		if sent := w.sender.Sent; err != nil || len(sent) != 1 || len(sent[0].Messages) != 1 {
			t.Errorf("got %v and sent %+v, want only the message that was added after the step", err, sent)
		}
	})
}

// results.Replay cannot return an error, so if the call were rejected inside a step, the secret would be stored without
// the handler noticing.
func TestReplayCanBeForbiddenInsideAStep(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		_, err := w.deliver(func(ctx context.Context, op *dedupe.Operation) (string, error) {
			_, err := dedupe.Step(ctx, op, "pay", func(_ context.Context, key string) (string, error) {
				results.Replay(op, store.ReplayNever)
				return w.request("pay", key)
			})
			return "a secret", err
		})
		if body := w.record().Result.Body; err != nil || len(body) > 0 {
			t.Errorf("got %v and stored body %q, want no error and no body", err, body)
		}
	}, "SameKey")
}
