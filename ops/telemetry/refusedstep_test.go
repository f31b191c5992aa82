package telemetry_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/telemetry"
)

func TestOnlyTheFirstRefusedStepCountsAsAnIncident(t *testing.T) {
	t.Parallel()
	handle := func(ctx context.Context, op *dedupe.Operation, _ refund) (string, error) {
		pay := func(context.Context, string) (string, error) {
			if op.Attempt() < 3 {
				return "", dedupe.NotCommitted(errors.New("later"))
			}
			return "id", nil
		}
		_, seller := dedupe.Step(ctx, op, "seller", pay)
		_, courier := dedupe.Step(ctx, op, "courier", pay)
		return "done", errors.Join(seller, courier)
	}
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, telemetry.Config{})
		h.queue.Send(message("a", `{"amount":1}`))
		h.queue.Send(message("b", `{"amount":1}`))
		h.work(2*time.Minute, handle, consumer.Config{})
		if got := h.sum("claimonce.incidents", attribute.String("claimonce.kind", "step_refused")); got != 1 {
			t.Errorf("got %v incidents, want 1", got)
		}
	})
}
