package consumer_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store"
)

// inSteps returns a handler with steps of these names.
func inSteps(names ...string) workertest.Handler {
	return func(ctx context.Context, op *dedupe.Operation, _ order) (id string, err error) {
		for _, name := range names { // It ignores a refusal, which must change nothing.
			id, _ = dedupe.Step(ctx, op, name, func(context.Context, string) (string, error) { return "id", nil })
		}
		return id, nil
	}
}

// sending returns a handler that sends a message, and passes the error through wrap.
func sending(to string, wrap func(error) error) workertest.Handler {
	return func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
		return "", wrap(outbox.Send(ctx, op, dedupe.Outgoing{To: to}))
	}
}

func asText(err error) error { return fmt.Errorf("sending: %v", err) }

// byAmount runs bad for the amount 0, and a step with a finder for any other.
func byAmount(bad workertest.Handler) workertest.Handler {
	return func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
		if o.Amount == 0 {
			return bad(ctx, op, o)
		}
		return inSteps("pay")(ctx, op, o)
	}
}

// refusingSender refuses every message, as it would a destination that cannot exist.
type refusingSender struct{ store.Sender }

func (refusingSender) Describe() store.SenderTraits { return store.SenderTraits{} }

func (refusingSender) Check(store.Dispatch) error { return guard.Loggable(missing("such queue")) }

// rejectedTx is a transaction that names a missing table.
type rejectedTx struct{}

func (rejectedTx) Discard(context.Context) {}

func (rejectedTx) Swap(context.Context, store.Key, store.Expect, store.Record) (store.Record, error) {
	return store.Record{}, fmt.Errorf("%w: %w", store.ErrRejected, missing("such table"))
}

func joining(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
	return "", op.CompleteWith(func(store.Store, store.Transaction) (store.Transaction, error) {
		return rejectedTx{}, nil
	})
}

// restart runs a new worker for at most d.
func (r *rig) restart(d time.Duration) error {
	ctx, cancel := context.WithTimeout(r.T.Context(), d)
	defer cancel()
	return consumer.Run(ctx, r.configWith(consumer.JSON(r.Run)))
}

func (r *rig) wantNoAttempt(id string) {
	r.T.Helper()
	if rec := r.Store.Record(keyOf(id)); rec.State != store.StateRetryable || rec.Retry.Attempt != 0 {
		r.T.Errorf("got %v after %d attempts, want it retryable with none", rec.State, rec.Retry.Attempt)
	}
}

func TestWrongSetupInAHandlerStopsTheWorkerAndCostsNoAttempt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		handler workertest.Handler
		sender  store.Sender
		says    string
	}{
		"no finder":            {inSteps("charge"), nil, "has no finder"},
		"invalid name":         {inSteps("pay now"), nil, "name the step"},
		"no sender":            {sending("q", asText), nil, "Config.Sender"},
		"no sender, Permanent": {sending("q", dedupe.Permanent), nil, "Config.Sender"},
		"no destination":       {sending("", asText), refusingSender{}, "no destination"},
		"wrong destination":    {sending("q", asText), refusingSender{}, "no such queue"},
		"rejected transaction": {joining, nil, "no such table"},
		"a step twice":         {inSteps("pay", "pay"), nil, "has already ended"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T, r *rig) {
				r.LookUp(workertest.Finds(false, nil))
				r.Handle, r.Config.Ledger.Sender, r.Config.Ledger.AttemptBound = c.handler, c.sender, 1
				r.Queue.Send(message("k", `{}`))
				wantSetup(t, r.restart(time.Hour), c.says)
				r.WantRuns("k", 1)
				r.wantNoAttempt("k")

				r.Handle = inSteps("pay")
				if err := r.restart(time.Minute); err != nil {
					t.Fatal(err)
				}
				r.WantState("k", store.StateCompleted)
				r.WantEmpty()
			})
		})
	}
}

func TestMissingSettingStopsEveryWorkerAfterItsDrain(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
			time.Sleep(time.Duration(o.Amount) * time.Second)
			if op.Key().ID == "k" {
				return sending("q", asText)(ctx, op, o)
			}
			return "done", ctx.Err()
		}
		r.Queue.Send(message("quick", `{}`), message("k", `{"amount":1}`), message("slow", `{"amount":10}`))
		for range 10 {
			wantSetup(t, r.restart(time.Hour), "Config.Sender")
		}
		r.wantNoAttempt("k")
		r.WantRuns("slow", 1)
		r.WantState("slow", store.StateCompleted)
	})
}

func TestBadMessageStopsOneWorkerAtMostAndEndsAsADeadLetter(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = byAmount(inSteps("from the body"))
		r.Queue.Send(message("bad", `{}`))
		wantSetup(t, r.restart(time.Hour), "name the step")
		if err := r.restart(23 * time.Hour); err != nil || r.Ran("bad") > 70 {
			t.Errorf("got %v after %d runs, want a worker that goes on, and few deliveries", err, r.Ran("bad"))
		}
		r.wantNoAttempt("bad")
		if err := r.restart(3 * time.Hour); err != nil {
			t.Fatal(err)
		}
		r.WantDead("m-bad", deadletter.Exhausted)
	})
}

func TestBadMessageStopsNoWorkerWhoseHandlerHasSucceeded(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = byAmount(inSteps("from the body"))
		r.Queue.Send(message("good", `{"amount":1}`))
		time.AfterFunc(time.Minute, func() { r.Queue.Send(message("bad", `{}`)) })
		if err := r.restart(time.Hour); err != nil {
			t.Error(err)
		}
		r.wantNoAttempt("bad")
	})
}

func TestErrorsThatAreTheMessagesOwnStopNoWorker(t *testing.T) {
	t.Parallel()
	for reason, handler := range map[string]workertest.Handler{
		deadletter.Exhausted: workertest.Fails(missing("table of another ledger")),
		deadletter.Failed:    sending("q", dedupe.Permanent),
	} {
		inBubble(t, func(t *testing.T, r *rig) {
			r.Handle, r.Config.Ledger.Sender = handler, refusingSender{}
			r.Queue.Send(message("k", `{}`))
			if err := r.restart(time.Hour); err != nil {
				t.Error(err)
			}
			r.WantDead("m-k", reason)
		})
	}
}
