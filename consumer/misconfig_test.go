package consumer_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/std/safecall"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// inSteps returns a handler that runs one step for each name.
func inSteps(names ...string) workertest.Handler {
	return func(ctx context.Context, op *dedupe.Operation, _ order) (id string, err error) {
		for _, name := range names { // Step errors are deliberately ignored, which must not affect the outcome.
			id, _ = dedupe.Step(ctx, op, name, func(context.Context, string) (string, error) { return "id", nil })
		}
		return id, nil
	}
}

// outboxHandler returns a handler that sends an outbox message and passes the resulting error through wrap.
func outboxHandler(to string, wrap func(error) error) workertest.Handler {
	return func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
		return "", wrap(outbox.Send(ctx, op, dedupe.OutboxMessage{To: to}))
	}
}

func asText(err error) error { return fmt.Errorf("sending: %v", err) }

// rejectingSender rejects every message as if its destination were invalid.
type rejectingSender struct{ store.Sender }

func (rejectingSender) Describe() store.SenderCapabilities { return store.SenderCapabilities{} }

func (rejectingSender) Validate(store.OutboxBatch) error {
	return safecall.MarkLoggable(missing("such queue"))
}

// rejectedTx is a transaction that is rejected because it refers to a missing table.
type rejectedTx struct{}

func (rejectedTx) Discard(context.Context) {}

func (rejectedTx) CompareAndSwap(context.Context, store.Key, store.Precondition, store.Record) (store.Record, error) {
	return store.Record{}, fmt.Errorf("%w: %w", store.ErrRejected, missing("such table"))
}

func rejectedTxHandler(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
	return "", op.CompleteWith(func(store.Store, store.Transaction) (store.Transaction, error) {
		return rejectedTx{}, nil
	})
}

// restart runs a new worker for at most d.
func (h *harness) restart(d time.Duration) error {
	ctx, cancel := context.WithTimeout(h.T.Context(), d)
	defer cancel()
	return consumer.Run(ctx, h.configWith(consumer.JSON(h.CountAndHandle)))
}

func (h *harness) wantNoAttempt(id string) {
	h.T.Helper()
	if rec := h.Store.PeekRecord(keyOf(id)); rec.State != store.StateRetryable || rec.Retry.Attempt != 0 {
		h.T.Errorf("got %v after %d attempts, want retryable with 0 attempts", rec.State, rec.Retry.Attempt)
	}
}

func TestMissingSettingStopsWorkerWithoutCountingAttempt(t *testing.T) {
	t.Parallel()
	for _, wrap := range []func(error) error{asText, dedupe.Permanent} {
		inBubble(t, func(t *testing.T, h *harness) {
			h.Handle, h.Config.Dedupe.MaxAttempts = outboxHandler("q", wrap), 1
			h.Queue.Send(message("k", `{}`))
			wantMisconfigured(t, h.restart(time.Hour), "Config.Sender")
			h.WantRuns("k", 1)
			h.wantNoAttempt("k")

			h.Handle = inSteps("pay")
			if err := h.restart(time.Minute); err != nil {
				t.Fatal(err)
			}
			h.WantState("k", store.StateCompleted)
			h.WantQueueEmpty()
		})
	}
}

func TestMissingSettingDrainsAndStopsEveryWorker(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, h *harness) {
		h.Handle = func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
			time.Sleep(time.Duration(o.Amount) * time.Second)
			if op.Key().ID == "k" {
				return outboxHandler("q", asText)(ctx, op, o)
			}
			return "done", ctx.Err()
		}
		h.Queue.Send(message("quick", `{}`), message("k", `{"amount":1}`), message("slow", `{"amount":10}`))
		for range 10 {
			wantMisconfigured(t, h.restart(time.Hour), "Config.Sender")
		}
		h.wantNoAttempt("k")
		h.WantRuns("slow", 1)
		h.WantState("slow", store.StateCompleted)
	})
}

// A handler may derive a step name, a destination or a transaction from its message. A rejected call may therefore be
// caused by one customer's data rather than by misconfiguration, even on the first message that a new worker receives.
func TestRejectedCallFailsAttemptWithoutStoppingWorker(t *testing.T) {
	t.Parallel()
	foreign := dedupe.NotCommitted(missing("table of another client"))
	for says, c := range map[string]struct {
		handler workertest.Handler
		reason  string
	}{
		"has no lookup function": {inSteps("charge"), deadletter.Exhausted},
		"and no space":           {inSteps("pay/line 1"), deadletter.Exhausted},
		"has already ended":      {inSteps("pay", "pay"), deadletter.Exhausted},
		"no destination":         {outboxHandler("", asText), deadletter.Exhausted},
		"no such queue":          {outboxHandler("q", dedupe.Permanent), deadletter.Failed},
		"no such table":          {rejectedTxHandler, deadletter.Exhausted},
		"another client":         {workertest.HandlerFailingWith(foreign), deadletter.Exhausted},
	} {
		t.Run(says, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T, h *harness) {
				h.UseLookup(workertest.FixedLookup(false, nil))
				h.Handle, h.Config.Dedupe.Sender, h.Config.Dedupe.MaxAttempts = c.handler, rejectingSender{}, 1
				h.Queue.Send(message("k", `{}`))
				if err := h.restart(time.Hour); err != nil {
					t.Fatal(err)
				}
				h.WantRuns("k", 1)
				if got := h.WantDeadLetter("m-k", c.reason).Detail; !strings.Contains(got, says) {
					t.Errorf("got detail %q, want it to contain the cause", got)
				}
			})
		})
	}
}
