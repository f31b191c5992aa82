package e2e_test

import (
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
)

// DDB-01 with messages to send: answers to completion and dispatch are lost; one run, and every message with one id.
func TestDDB01_LostAnswersOfAnOperationThatSends(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		var out workertest.PostOffice
		r.Config.Ledger.Sender, r.Handle = outbox.SendFunc(out.Send), workertest.Replies
		drop := awstest.DropAnswer("PutItem")
		drop.Times = 8
		drop.Match = func(c awstest.Call) bool { return strings.Contains(string(c.Body), `"completed"`) }
		r.cloud.server.Inject(drop)
		r.cloud.keyed("k", `{"amount":1}`)
		r.Work(10 * time.Minute)
		r.WantRuns("k", 1)
		r.cloud.wantState(keyOf("k"), store.StateCompleted)
		ids := out.IDs()
		if len(ids) == 0 || ids[0] != ids[len(ids)-1] {
			t.Errorf("sent %q, want one id", ids)
		}
		r.cloud.wantEmpty()
	})
}

// LIF-01 with a reconciler: a worker that is killed in mid-handler leaves an outcome that is asked for, and the next
// delivery goes on with the bank's answer.
func TestLIF01_KilledWorkerIsReconciled(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		b := newBank()
		r.Config.Recovery, r.Handle = b.lookUp(maxLatency), b.pay
		_, _ = b.payThen(t.Context(), r.claimed("k"), func() error { return errPlain }) // Nobody records this end.
		r.cloud.keyed("k", `{"amount":1}`)
		r.Work(time.Hour)
		r.WantRuns("k", 1)
		b.wantEffects(t, "k", 1)
		rec := r.cloud.wantState(keyOf("k"), store.StateCompleted)
		if rec.Result == nil || string(rec.Result.Body) != `"found"` {
			t.Errorf("the result is %+v, want the bank's", rec.Result)
		}
		r.cloud.wantEmpty()
	})
}
