//go:build long

package e2e_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/internal/unaudited"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// Dead letters of each kind are redriven after a fix. Failed attempts run again, completed operations are
// replayed, and unknown ones are reconciled. Nothing is lost or paid twice.
// Reported elsewhere: a redriven message was mistaken for a duplicate of its own failure.
// https://github.com/reddb-io/reddb/issues/1805
func TestRedriveWithReconcilerPaysEachOperationOnce(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		b := newBank()
		h.Config.Recovery, h.Config.Dedupe.MaxAttempts, h.Config.UnknownTimeout = b.lookup(maxLatency), 3, time.Hour
		var fixed atomic.Bool
		h.Handle = func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
			switch id := op.Key().ID; {
			case fixed.Load():
				return b.pay(ctx, op, o)
			case id == "paid":
				return b.payThen(ctx, op, func() error { return errPlain })
			case id == "declined":
				return "", dedupe.Permanent(errors.New("no such account"))
			case id == "unpaid":
				return chargeReturning(ctx, op, errPlain)
			}
			return "", errPlain
		}
		ids := []string{"exhausted", "finished", "declined", "paid", "unpaid"}
		for _, id := range ids {
			b.setLookupFails(id, true) // the bank is down
			h.aws.sendKeyed(id, `{"amount":1}`)
		}
		w := h.StartWorker()
		defer w.Stop()
		elapse(4 * time.Hour)
		last := func(id string) consumer.Event { es := h.eventsForKey(id); return es[len(es)-1] }
		for id, reason := range map[string]string{
			"exhausted": deadletter.Exhausted, "finished": deadletter.Exhausted, "declined": deadletter.Failed,
			"paid": deadletter.OutcomeUnknown, "unpaid": deadletter.OutcomeUnknown,
		} {
			if e := last(id); e.Disposition != queue.DeadLettered || e.Reason != reason {
				t.Errorf("%s: got %+v, want a dead letter with the reason %s", id, e, reason)
			}
		}
		if n := len(h.aws.deadLetters()); n != len(ids) {
			t.Fatalf("%d dead letters, want %d", n, len(ids))
		}

		fixed.Store(true)
		for _, id := range ids {
			b.setLookupFails(id, false)
		}
		h.aws.sendKeyed("finished", `{"amount":1}`) // its producer sends it again before the redrive
		elapse(5 * time.Second)
		h.aws.wantState(keyOf("finished"), store.StateCompleted)
		_, err := unaudited.Override(t.Context(), w.Dedupe(), workertest.LoadRecord(t, w.Dedupe(), keyOf("declined")),
			rules.OperatorOverride{
				Action: rules.ActionAllowRetry, Operator: "ops", Reason: "the account was opened",
			})
		if err != nil {
			t.Fatal(err)
		}
		for _, id := range []string{"paid", "unpaid"} {
			h.aws.wantState(keyOf(id), store.StateUnknown)
		}

		h.aws.redrive()
		elapse(3 * time.Hour)
		for id, c := range map[string]struct {
			runs     int
			replayed bool
		}{
			"exhausted": {4, false}, "finished": {4, true},
			"declined": {2, false}, "paid": {2, false}, "unpaid": {2, false},
		} {
			h.WantRuns(id, c.runs)
			b.wantEffects(t, id, 1)
			h.aws.wantState(keyOf(id), store.StateCompleted)
			if e := last(id); e.Disposition != queue.Acked || e.Skipped != c.replayed {
				t.Errorf("%s: got %+v, want it acked, replayed %v", id, e, c.replayed)
			}
		}
		h.aws.wantEmpty()
		if got := attentionKeys(t, w.Dedupe()); len(got) != 0 {
			t.Errorf("listed %v, want no records that still need attention", got)
		}
	})
}

// A redriven message whose outcome is still unknown waits for one more lookup before it is dead-lettered again.
func TestRedrivenUnknownOperationWaitsForAnotherLookup(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		b := newBank()
		b.setLookupFails("k", true)
		h.Config.Recovery, h.Config.UnknownTimeout = b.lookup(maxLatency), time.Hour
		h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			return chargeReturning(ctx, op, errPlain)
		}
		h.aws.sendKeyed("k", `{"amount":1}`)
		w := h.StartWorker()
		defer w.Stop()
		elapse(4 * time.Hour)
		h.aws.wantDead(deadletter.OutcomeUnknown, `{"amount":1}`)
		before, told := b.lookupCount("k"), len(h.eventsForKey("k"))
		h.aws.redrive()
		elapse(3 * time.Hour)
		h.aws.wantDead(deadletter.OutcomeUnknown, `{"amount":1}`)
		es := h.eventsForKey("k")[told:]
		if len(es) != 2 || es[0].Disposition != queue.Nacked || es[1].Disposition != queue.DeadLettered {
			t.Errorf("got %+v, want one nack followed by a dead letter", es)
		}
		if b.lookupCount("k") == before {
			t.Error("no lookup was made after the redrive")
		}
		h.WantRuns("k", 1)
		h.aws.wantState(keyOf("k"), store.StateUnknown)
	})
}
