package doctest_test

import (
	"context"
	"errors"
	"testing"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
)

type stepFunc = func(ctx context.Context, downstreamKey string) (string, error)

// fallbackWorker returns the worker from docs/steps.md that falls back to a second provider.
func fallbackWorker(payAtFirstBank, payAtSecondBank stepFunc) consumer.Config {
	handler := func(ctx context.Context, op *dedupe.Operation, _ Refund) (string, error) {
		id, err := dedupe.Step(ctx, op, "pay", payAtFirstBank)
		if err != nil && !errors.Is(err, dedupe.ErrDeclined) {
			id, err = dedupe.Fallback(ctx, op, "backup", payAtSecondBank)
		}
		return id, err
	}
	return consumer.Config{
		Operation: "refund", Recovery: dedupe.SameKey(dedupe.Forever), Handler: consumer.JSON(handler),
	}
}

func TestFallbackPaysAtOnlyOneBankAfterEveryCrash(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ refusals, firstLoses, secondLoses int }{
		"the first bank works":                     {},
		"the first bank's response is lost":        {firstLoses: 1},
		"the first bank is down":                   {refusals: 3},
		"the first recovers after a lost failover": {refusals: 1, secondLoses: 1},
	} {
		consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
			first, second, refusals := &keyLog{loses: c.firstLoses}, &keyLog{loses: c.secondLoses}, c.refusals
			status := w.Run(fallbackWorker(func(_ context.Context, key string) (string, error) {
				if refusals--; refusals >= 0 {
					return "", dedupe.Unavailable(errors.New("maintenance"))
				}
				return first.executeOnce(key)
			}, func(_ context.Context, key string) (string, error) { return second.executeOnce(key) }), refundMessage)
			if paid := len(first.keys) + len(second.keys); paid != 1 || status != consumertest.Completed {
				t.Errorf("%s: got %s after %d payments, want completed after one", name, status, paid)
			}
		})
	}
}
