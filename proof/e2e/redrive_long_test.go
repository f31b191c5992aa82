//go:build long

package e2e_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// OPS-01: dead letters of each kind are redriven after a fix. Failed attempts run again, completed operations are
// replayed, and unknown ones are reconciled. Nothing is lost or paid twice.
func TestOPS01_RedriveWithAReconciler(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		b := newBank()
		r.Config.Recovery, r.Config.Ledger.AttemptBound, r.Config.PendingBound = b.lookUp(maxLatency), 3, time.Hour
		var mended atomic.Bool
		r.Handle = func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
			switch id := op.Key().ID; {
			case mended.Load():
				return b.pay(ctx, op, o)
			case id == "paid":
				return b.payThen(ctx, op, func() error { return errPlain })
			case id == "declined":
				return "", dedupe.Permanent(errors.New("no such account"))
			case id == "unpaid":
				return chargeEnds(ctx, op, errPlain)
			}
			return "", errPlain
		}
		ids := []string{"exhausted", "finished", "declined", "paid", "unpaid"}
		for _, id := range ids {
			b.silence(id, true) // the bank is down
			r.cloud.keyed(id, `{"amount":1}`)
		}
		w := r.Start()
		defer w.Stop()
		elapse(4 * time.Hour)
		last := func(id string) consumer.Event { es := r.toldOf(id); return es[len(es)-1] }
		for id, reason := range map[string]string{
			"exhausted": deadletter.Exhausted, "finished": deadletter.Exhausted, "declined": deadletter.Failed,
			"paid": deadletter.Pending, "unpaid": deadletter.Pending,
		} {
			if e := last(id); e.Disposition != queue.DeadLettered || e.Reason != reason {
				t.Errorf("%s: told %+v, want a dead letter with the reason %s", id, e, reason)
			}
		}
		if n := len(r.cloud.letters()); n != len(ids) {
			t.Fatalf("%d dead letters, want %d", n, len(ids))
		}

		mended.Store(true)
		for _, id := range ids {
			b.silence(id, false)
		}
		r.cloud.keyed("finished", `{"amount":1}`) // its producer sends it again before the redrive
		elapse(5 * time.Second)
		r.cloud.wantState(keyOf("finished"), store.StateCompleted)
		_, err := admin.Override(t.Context(), w.Ledger(), workertest.Seen(t, w.Ledger(), keyOf("declined")),
			rules.Override{
				Action: rules.ActionAllowRetry, Operator: "ops", Reason: "the account was opened", Resend: "ops",
			})
		if err != nil {
			t.Fatal(err)
		}
		for _, id := range []string{"paid", "unpaid"} {
			r.cloud.wantState(keyOf(id), store.StateUnknown)
		}

		r.cloud.redrive()
		elapse(3 * time.Hour)
		for id, c := range map[string]struct {
			runs     int
			replayed bool
		}{
			"exhausted": {4, false}, "finished": {4, true},
			"declined": {2, false}, "paid": {2, false}, "unpaid": {2, false},
		} {
			r.WantRuns(id, c.runs)
			b.wantEffects(t, id, 1)
			r.cloud.wantState(keyOf(id), store.StateCompleted)
			if e := last(id); e.Disposition != queue.Acked || e.Replayed != c.replayed {
				t.Errorf("%s: told %+v, want it acked, replayed %v", id, e, c.replayed)
			}
		}
		r.cloud.wantEmpty()
		if got := listed(t, w.Ledger()); len(got) != 0 {
			t.Errorf("listed %v, want nobody alarmed any more", got)
		}
	})
}

// A redriven message whose outcome is still unknown waits for one more answer before it is dead-lettered again.
func TestOPS01_RedriveOfWhatNobodyKnows(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		b := newBank()
		b.silence("k", true)
		r.Config.Recovery, r.Config.PendingBound = b.lookUp(maxLatency), time.Hour
		r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			return chargeEnds(ctx, op, errPlain)
		}
		r.cloud.keyed("k", `{"amount":1}`)
		w := r.Start()
		defer w.Stop()
		elapse(4 * time.Hour)
		r.cloud.wantDead(deadletter.Pending, `{"amount":1}`)
		before, told := b.questions("k"), len(r.toldOf("k"))
		r.cloud.redrive()
		elapse(3 * time.Hour)
		r.cloud.wantDead(deadletter.Pending, `{"amount":1}`)
		es := r.toldOf("k")[told:]
		if len(es) != 2 || es[0].Disposition != queue.Nacked || es[1].Disposition != queue.DeadLettered {
			t.Errorf("told %+v, want it to wait once", es)
		}
		if b.questions("k") == before {
			t.Error("nothing was asked meanwhile")
		}
		r.WantRuns("k", 1)
		r.cloud.wantState(keyOf("k"), store.StateUnknown)
	})
}
