package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// redrive moves all dead letters back to the work queue, as the console's button does.
func (c *cloud) redrive() {
	c.t.Helper()
	_, err := c.sqs.StartMessageMoveTask(c.t.Context(), &sqs.StartMessageMoveTaskInput{
		SourceArn: aws.String(c.arn(c.dead)), DestinationArn: aws.String(c.arn(c.queue)),
	})
	if err != nil {
		c.t.Fatal(err)
	}
}

// told finds the events of a key.
func (r *rig) toldOf(key string) []consumer.Event {
	r.Mu.Lock()
	defer r.Mu.Unlock()
	var es []consumer.Event
	for _, e := range r.Events {
		if e.Key.ID == key {
			es = append(es, e)
		}
	}
	return es
}

// LIF-12: twenty handlers that a shutdown cancels are no failures, with one attempt allowed, in each mode in which
// nothing says that there was an effect: the next worker runs and completes all of them.
func TestLIF12_ShutdownIsNoFailureInTheCloud(t *testing.T) {
	for _, mode := range []store.Mode{store.Rerun, store.RerunUnlessBegun} {
		for name, answer := range map[string]func(context.Context) error{
			"its context's error": func(ctx context.Context) error { return ctx.Err() },
			"the cause":           context.Cause,
			"an error of its own": func(context.Context) error { return errPlain },
		} {
			t.Run(mode.String()+", "+name, func(t *testing.T) {
				inCloud(t, func(t *testing.T, r *rig) {
					const n = 20
					r.Config.Recovery, r.Config.Ledger.AttemptBound, r.Config.Workers = inMode(mode), 1, n
					var again atomic.Bool
					r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
						if again.Load() {
							if op.Attempt() != 1 {
								t.Errorf("attempt %d after the stop, want the first given back", op.Attempt())
							}
							return chargeEnds(ctx, op, nil)
						}
						<-ctx.Done()
						return "", answer(ctx)
					}
					for i := range n {
						r.cloud.keyed(fmt.Sprint("k", i), `{"amount":1}`)
					}
					w := r.Start()
					elapse(10 * time.Second)
					if got := w.Health().Running; got != n {
						t.Fatalf("%d handlers run before the stop, want %d", got, n)
					}
					w.Stop()
					for i := range n {
						rec := r.cloud.wantState(keyOf(fmt.Sprint("k", i)), store.StateRetryable)
						if rec.Attempt != 0 || rec.NeedsAttention != 0 {
							t.Errorf(
								"record %s at attempt %d, troubled %b: want the attempt given back and nobody alarmed",
								rec.Key.ID, rec.Attempt, rec.NeedsAttention)
						}
					}
					if len(r.cloud.letters()) != 0 || len(r.cloud.left()) != n {
						t.Errorf("%d dead letters and %d messages after the stop, want none and %d",
							len(r.cloud.letters()), len(r.cloud.left()), n)
					}
					again.Store(true)
					r.Work(10 * time.Second)
					for i := range n {
						id := fmt.Sprint("k", i)
						r.cloud.wantState(keyOf(id), store.StateCompleted)
						r.WantRuns(id, 2)
					}
					r.cloud.wantEmpty()
				})
			})
		}
	}
}

// elsewhere is another process on the same table: it claims an operation and runs it when it is told how it ends.
func (r *rig) elsewhere(id string) (end func(error)) {
	r.T.Helper()
	op := (*engine.Operation)(r.claimed(id))
	return func(how error) {
		ledgertest.Run(r.T.Context(), op, func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
			return engine.JSONResult("elsewhere"), how
		})
	}
}

// LIF-20: a worker caches no records. Each delivery follows the table's current state, including after an operator's
// decision and after the window.
func TestLIF20_NothingStaleIsServed(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		r.Config.Recovery = dedupe.AtMostOnce()
		r.Config.Ledger.Window, r.Config.AcceptShortWindow = time.Hour, "a test"
		w := r.Start()
		defer w.Stop()
		key := keyOf("k")
		// step delivers a copy, and says what its first delivery is to come to.
		step := func(when string, want dedupe.Outcome, disposition queue.Disposition, runs int) {
			t.Helper()
			id := r.cloud.keyed("k", `{"amount":1}`)
			elapse(2 * time.Second)
			if e := r.First(id); e.Outcome != want || e.Disposition != disposition {
				t.Errorf("%s: told %v and %v, want %v and %v", when, e.Outcome, e.Disposition, want, disposition)
			}
			r.WantRuns("k", runs)
		}
		decide := func(o rules.Override) {
			t.Helper()
			o.Operator, o.Reason, o.Resend = "ops", "a test", "ops"
			if _, err := decision.Override(t.Context(), w.Ledger(), workertest.Seen(t, w.Ledger(), key),
				o); err != nil {
				t.Fatal(err)
			}
		}

		end := r.elsewhere("k")
		step("in progress elsewhere", dedupe.OutcomeBusy, queue.Nacked, 0)
		end(nil)
		step("completed elsewhere", dedupe.OutcomeReplay, queue.Acked, 0)
		elapse(2 * time.Minute) // the copy that met it in progress comes back
		r.cloud.wantEmpty()

		decide(rules.Override{Action: rules.ActionAllowRetry})
		step("retry allowed by an operator", dedupe.OutcomeClaimed, queue.Acked, 1)
		step("completed here", dedupe.OutcomeReplay, queue.Acked, 1)

		decide(rules.Override{Action: rules.ActionAllowRetry})
		end = r.elsewhere("k")
		end(errPlain)
		r.cloud.wantState(key, store.StateUnknown)
		step("unknown", dedupe.OutcomePending, queue.Nacked, 1)
		_, err := decision.Resolve(t.Context(), w.Ledger(), workertest.Seen(t, w.Ledger(), key),
			"ops", "asked the provider", store.StateCompleted, nil)
		if err != nil {
			t.Fatal(err)
		}
		step("resolved", dedupe.OutcomeReplay, queue.Acked, 1)
		elapse(2 * time.Minute)
		r.cloud.wantEmpty()

		// expires_at is obeyed when it is read, whatever was served before, and whether or not the table has deleted
		// the record.
		rec := r.cloud.record(key)
		elapse(time.Until(rec.ExpiresAt) - time.Minute)
		step("a minute before it expires", dedupe.OutcomeReplay, queue.Acked, 1)
		elapse(time.Minute + 2*ledgertest.Engine(w.Ledger()).Rules().SkewMargin)
		step("after it expired", dedupe.OutcomeClaimed, queue.Acked, 2)
		r.cloud.wantEmpty()
	})
}

// OPS-01: what a redrive of dead letters comes to after the fault is mended. Nothing is swallowed as a duplicate of its
// own failed attempt, and nothing vanishes.
func TestOPS01_RedriveAfterTheFaultIsMended(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		r.Config.Recovery, r.Config.Ledger.AttemptBound = ledgertest.Marked(), 3
		r.Config.PendingBound = time.Hour
		var mended atomic.Bool
		r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			id := op.Key().ID
			if id == "declined" && !mended.Load() {
				return "", dedupe.Permanent(errors.New("no such account"))
			}
			if mended.Load() {
				return chargeEnds(ctx, op, nil)
			}
			if id == "unknown" {
				return chargeEnds(ctx, op, errPlain)
			}
			return "", errPlain
		}
		for _, id := range []string{"exhausted", "settled", "declined", "unknown"} {
			r.cloud.keyed(id, `{"amount":1}`)
		}
		w := r.Start()
		defer w.Stop()
		elapse(2 * time.Hour)
		reasons := map[string]int{}
		for _, e := range []string{"exhausted", "settled", "declined", "unknown"} {
			es := r.toldOf(e)
			reasons[es[len(es)-1].Reason]++
		}
		if reasons[deadletter.Exhausted] != 2 || reasons[deadletter.Failed] != 1 ||
			reasons[deadletter.Pending] != 1 || len(r.cloud.letters()) != 4 {
			t.Fatalf("dead letters %v, want two exhausted, one failed, one pending", reasons)
		}
		r.WantRuns("exhausted", 3)
		rec := r.cloud.wantState(keyOf("exhausted"), store.StateRetryable)
		if rec.NeedsAttention&store.AttentionExhausted == 0 {
			t.Error("the exhausted one is not on the operators' list")
		}

		mended.Store(true)
		r.cloud.keyed("settled", `{"amount":1}`) // its producer sends it again before the redrive
		elapse(5 * time.Second)
		r.cloud.wantState(keyOf("settled"), store.StateCompleted)
		r.WantRuns("settled", 4)

		r.cloud.redrive()
		elapse(time.Minute)
		last := func(id string) consumer.Event { es := r.toldOf(id); return es[len(es)-1] }
		if e := last("exhausted"); e.Disposition != queue.Acked || !e.Ran || e.Replayed {
			t.Errorf("exhausted: told %+v, want it run and acked", e)
		}
		if rec := r.cloud.wantState(keyOf("exhausted"), store.StateCompleted); rec.NeedsAttention != 0 {
			t.Error("the completed one is still on the operators' list")
		}
		r.WantRuns("exhausted", 4)
		if e := last("settled"); e.Disposition != queue.Acked || !e.Replayed || e.Ran {
			t.Errorf("settled: told %+v, want it replayed and acked", e)
		}
		r.WantRuns("settled", 4)
		// What failed for good says so again, until an operator decides otherwise.
		if e := last("declined"); e.Disposition != queue.DeadLettered || e.Reason != deadletter.Failed || e.Ran {
			t.Errorf("declined: told %+v, want its stored failure", e)
		}
		r.WantRuns("declined", 1)
		if e := last("unknown"); e.Outcome != dedupe.OutcomePending || e.Disposition == queue.Acked {
			t.Errorf("unknown: told %+v, want it to wait for its outcome", e)
		}
		r.WantRuns("unknown", 1)
		if n := len(r.cloud.left()) + len(r.cloud.letters()); n != 2 {
			t.Errorf("%d messages are there, want the failed and the unknown one", n)
		}

		l := w.Ledger()
		if _, err := decision.Override(t.Context(), l, workertest.Seen(t, l, keyOf("declined")), rules.Override{
			Action: rules.ActionAllowRetry, Operator: "ops", Reason: "the account was opened", Resend: "ops",
		}); err != nil {
			t.Fatal(err)
		}
		_, err := decision.Resolve(t.Context(), l, workertest.Seen(t, l, keyOf("unknown")),
			"ops", "charged, says the provider", store.StateCompleted, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.cloud.redrive()
		elapse(2 * time.Hour)
		r.WantRuns("declined", 2)
		r.cloud.wantState(keyOf("declined"), store.StateCompleted)
		if e := last("unknown"); !e.Replayed || e.Disposition != queue.Acked {
			t.Errorf("unknown: told %+v, want the outcome replayed", e)
		}
		r.WantRuns("unknown", 1)
		r.cloud.wantEmpty()
	})
}
