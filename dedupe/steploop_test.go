package dedupe_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
)

// The list changes between two attempts, as the rows of a query or the keys of a map do.
func TestLoopPaysEachItemOnceOrIsRefused(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ later, effects, end string }{
		"the same list":        {"b c d", "pay/b pay/c pay/d", "completed"},
		"an item at the end":   {"b c d e", "pay/b pay/c pay/d pay/e", "completed"},
		"an unpaid item goes":  {"b c", "pay/b pay/c", "completed"},
		"an item at the start": {"a b c d", "pay/b pay/c", "listed"},
		"another order":        {"d c b", "pay/b pay/c", "listed"},
		"a paid item goes":     {"c d", "pay/b pay/c", "listed"},
	} {
		t.Run(name, func(t *testing.T) {
			inEachWorld(t, func(t *testing.T, w *world) {
				rounds := func(items string) payout {
					return w.steps(strings.Fields("pay/" + strings.ReplaceAll(items, " ", " pay/"))...)
				}
				w.faults["pay/c"] = []string{"timeout"}
				_, _ = w.deliver(rounds("b c d"))
				w.finish(rounds(c.later))
				w.wantEnd(c.effects, c.end)
			}, "SameKey", "LookUp", "Void", "AtMostOnce")
		})
	}
}

func TestItemWithTheIDZeroMayFollowAnother(t *testing.T) {
	t.Parallel()
	inEachWorld(t, func(t *testing.T, w *world) {
		w.finish(w.steps("pay/7", "pay/0"))
		w.wantEnd("pay/7 pay/0", "completed")
	})
}

func TestRefusedRoundSaysWhereItemsMustComeFrom(t *testing.T) {
	t.Parallel()
	inEachWorld(t, func(t *testing.T, w *world) {
		w.faults["pay/c"] = []string{"down"}
		_, _ = w.deliver(w.steps("pay/b", "pay/c"))
		_, err := w.deliver(w.steps("pay/c"))
		if !errors.Is(err, dedupe.ErrSetup) || !strings.Contains(err.Error(), "from the message") {
			t.Errorf("got %v, want ErrSetup with advice about the loop's items", err)
		}
	}, "LookUp")
}

func TestDoWarnsOfAFunctionWithoutSteps(t *testing.T) {
	t.Parallel()
	inEachWorld(t, func(t *testing.T, w *world) {
		var log strings.Builder
		w.ledger = newLedger(t, w.line, w.recovery, dedupe.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
		_, err := w.deliver(func(context.Context, *dedupe.Operation) (string, error) { return w.request("pay", "") })
		if got := strings.Contains(log.String(), "completed without a step"); err != nil || got != w.plan.NeedsSteps {
			t.Errorf("got %v and the log %q, want a success, and a warning: %t", err, &log, w.plan.NeedsSteps)
		}
	})
}
