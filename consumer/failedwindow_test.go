package consumer_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// LIF-07: a failure is replayed for as long as failures are remembered and not longer; what may be retried was never
// stored as one.
func TestLIF07_FailuresAreForgottenSooner(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Ledger.FailedWindow = time.Hour
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			switch {
			case r.Ran(op.Key().ID) > 1:
				return "done", nil
			case op.Key().ID == "declined":
				return "", dedupe.Permanent(errPlain)
			}
			return "", errPlain
		}
		r.Queue.Send(message("declined", `{"amount":1}`), message("transient", `{"amount":1}`))
		w := r.Start()
		elapse(30 * time.Minute)
		r.WantRuns("transient", 2)
		r.WantState("transient", store.StateCompleted)
		r.WantDead("m-declined", deadletter.Failed)
		r.Queue.Redrive()
		elapse(time.Minute)
		r.WantRuns("declined", 1) // replayed as failed
		r.WantDead("m-declined-redriven", deadletter.Failed)
		elapse(time.Hour)
		r.Queue.Redrive()
		elapse(time.Minute)
		w.Stop()
		r.WantRuns("declined", 2)
		r.WantState("declined", store.StateCompleted)
	})
}
