package consumertest_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
)

func TestRunFailsIfAStepFollowsAFailedOne(t *testing.T) {
	t.Parallel()
	const advice = "only if backup replaces pay, change its dedupe.Step to dedupe.Fallback"
	down := func(context.Context, string) (string, error) { return "", dedupe.Unavailable(errProvider) }
	pays := func(context.Context, string) (string, error) { return "id", nil }
	for name, c := range map[string]struct {
		second        func(context.Context, *dedupe.Operation, string, engine.EffectFunc) (string, error)
		ignores, fail bool
	}{
		"the refusal is returned": {second: dedupe.Step, fail: true},
		"the refusal is ignored":  {second: dedupe.Step, ignores: true, fail: true},
		"a fallback":              {second: dedupe.Fallback},
	} {
		handler := consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ Payout) (string, error) {
			_, _ = dedupe.Step(ctx, op, "pay", down)
			id, err := c.second(ctx, op, "backup", pays)
			if c.ignores {
				return "done", nil
			}
			return id, err
		})
		w, reported := consumertest.New(t), &recordingTB{TB: t}
		w.ReportTo(reported)
		var run sync.WaitGroup // Use a separate goroutine because Fatal calls runtime.Goexit.
		run.Go(func() { w.Run(prodConfig(handler, dedupe.SameKey(time.Hour)), payout) })
		run.Wait()
		if strings.Contains(reported.message, advice) != c.fail || (reported.message != "") != c.fail {
			t.Errorf("%s: got the failure %q, want one with the advice: %t", name, reported.message, c.fail)
		}
	}
}
