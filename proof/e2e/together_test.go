package e2e_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
)

// DDB-01: the handler's only effect is a write in the completion's transaction. However often answers are lost it
// counts once.
func TestDDB01_TogetherWhoseAnswersAreLost(t *testing.T) {
	for _, lost := range []int{0, 1, 4, 10} {
		inCloud(t, func(t *testing.T, r *rig) {
			r.Config.Ledger.Transactional = true
			r.cloud.makeEntries()
			r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
				return "booked", book(op)
			}
			drop := awstest.DropAnswer("TransactWriteItems")
			drop.Times = lost
			if lost > 0 {
				r.cloud.server.Inject(drop)
			}
			r.cloud.keyed("k", `{"amount":1}`)
			r.cloud.keyed("k", `{"amount":1}`)
			r.Work(5 * time.Minute)
			r.WantRuns("k", 1)
			r.cloud.wantState(keyOf("k"), store.StateCompleted)
			r.cloud.wantBalance("7")
			r.cloud.wantEmpty()
		})
	}
}
