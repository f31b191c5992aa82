package telemetry_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/ops/telemetry"
)

func TestGroupThatIsBlockedByADeadLetterCountsAsAnIncident(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, worker := newHarness(t, telemetry.Config{}), workertest.NewHarness(t)
		worker.Config = h.InstrumentConsumer(worker.Config)
		worker.Source = workertest.MinimalSource{Source: worker.Queue}
		worker.SetJobHandler(func(context.Context, workertest.OrderPayload) error {
			return dedupe.Permanent(errors.New("no such address"))
		})
		worker.Queue.Send(workertest.MessagesInGroup("ann", "a", "b")...)
		worker.RunWorkerFor(time.Minute)
		if got := h.sum("claimonce.incidents", attribute.String("claimonce.kind", "group_blocked")); got != 1 {
			t.Errorf("got %v incidents, want 1", got)
		}
	})
}
