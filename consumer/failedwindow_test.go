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
		r.cfg.Ledger.FailedWindow = time.Hour
		r.handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			switch {
			case r.ran(op.Key().ID) > 1:
				return "done", nil
			case op.Key().ID == "declined":
				return "", dedupe.Permanent(errPlain)
			}
			return "", errPlain
		}
		r.queue.send(message("declined", `{"amount":1}`), message("transient", `{"amount":1}`))
		w := r.start()
		elapse(30 * time.Minute)
		r.wantRuns("transient", 2)
		r.wantState("transient", store.StateCompleted)
		r.wantDead("m-declined", deadletter.Failed)
		r.queue.redrive()
		elapse(time.Minute)
		r.wantRuns("declined", 1) // replayed as failed
		r.wantDead("m-declined-redriven", deadletter.Failed)
		elapse(time.Hour)
		r.queue.redrive()
		elapse(time.Minute)
		w.stop()
		r.wantRuns("declined", 2)
		r.wantState("declined", store.StateCompleted)
	})
}
