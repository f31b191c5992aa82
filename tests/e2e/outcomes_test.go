package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// Each message is sent three times. After a transient failure the handler runs again, whereas a permanent failure is
// replayed from the record.
// Reported elsewhere: a transient failure was replayed for a day.
// https://github.com/C-Address-Onboarding-Bridge/C-Address-Onboarding-Bridge-Backend/issues/380
func TestTransientFailureIsRetriedAndPermanentFailureIsReplayed(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		h.Config.Recovery = dedupetest.RecoveryWithoutLookups()
		h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			switch {
			case h.RunCount(op.Key().ID) > 1:
				return "done", nil
			case op.Key().ID == "declined":
				return "", dedupe.Permanent(errors.New("no such account"))
			}
			return "", dedupe.NotCommitted(errPlain)
		}
		for range 3 {
			h.aws.sendKeyed("transient", `{"amount":1}`)
			h.aws.sendKeyed("declined", `{"amount":1}`)
		}
		w := h.StartWorker()
		elapse(10 * time.Minute)
		h.WantRuns("transient", 2)
		h.aws.wantState(keyOf("transient"), store.StateCompleted)
		h.WantRuns("declined", 1)
		h.aws.wantState(keyOf("declined"), store.StateFailed)
		if l, d := len(h.aws.left()), len(h.aws.deadLetters()); l != 0 || d != 3 {
			t.Fatalf("%d messages left and %d dead letters, want 0 and 3", l, d)
		}
		h.aws.redrive()
		elapse(time.Minute)
		h.WantRuns("declined", 1)
		for _, m := range h.aws.deadLetters() {
			h.aws.wantDead(deadletter.Failed, m.Body)
		}
		w.Stop()
	})
}

func TestReplayedFailureIsMarkedAsSkipped(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		h.Handle = workertest.HandlerFailingWith(dedupe.Permanent(errPlain))
		defer h.StartWorker().Stop()
		for i, want := range []bool{false, true} {
			id := h.aws.sendKeyed("k", `{"amount":1}`)
			elapse(time.Minute)
			got, deadLetter := h.FirstEvent(id).Skipped, fmt.Sprint(h.aws.deadLetters()[i].Attributes)
			if got != want || strings.Contains(deadLetter, `"skipped":true`) != want {
				t.Errorf("got Skipped %v and the dead letter %s, want %v in both", got, deadLetter, want)
			}
		}
	})
}

// If the handler returns an unclassified error after a possible side effect, the record is kept and the recovery mode
// decides whether to retry. Only a NotCommitted error allows a retry regardless of the mode.
// Reported elsewhere: any error deleted the claim, so half-finished work ran again.
// https://github.com/pathosDev/actor-ts/issues/984
func TestRetryDependsOnRecoveryModeUnlessErrorIsNotCommitted(t *testing.T) {
	for _, c := range []struct {
		mode  store.RecoveryMode
		err   error
		state store.State
		runs  int
	}{
		{store.Rerun, errPlain, store.StateCompleted, 2},
		{store.NoRerun, errPlain, store.StateUnknown, 1},
		{store.RerunUnlessStarted, errPlain, store.StateUnknown, 1},
		{store.NoRerun, dedupe.NotCommitted(errPlain), store.StateCompleted, 2},
		{store.RerunUnlessStarted, fmt.Errorf("wrapped: %w", dedupe.NotCommitted(errPlain)), store.StateCompleted, 2},
	} {
		t.Run(fmt.Sprint(c.mode, c.state), func(t *testing.T) {
			withAWS(t, func(t *testing.T, h *harness) {
				h.Config.Recovery = inMode(c.mode)
				h.Config.Dedupe.Lease, h.Config.Dedupe.Window = 40*time.Second, 20*24*time.Hour
				h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
					if h.RunCount("k") == 1 {
						return chargeReturning(ctx, op, c.err)
					}
					return chargeReturning(ctx, op, nil)
				}
				h.aws.sendKeyed("k", `{"amount":1}`)
				h.RunWorkerFor(10 * time.Minute)
				h.WantRuns("k", c.runs)
				rec := h.aws.wantState(keyOf("k"), c.state)
				if rec.Retry.Attempt != c.runs {
					t.Errorf("got %d attempts, want %d", rec.Retry.Attempt, c.runs)
				}
			})
		})
	}
}

// When a handler panics, the worker logs the stack trace without the payload and stops extending the visibility timeout
// of that message.
// Reported elsewhere: a panic killed the worker, or recurred forever. https://github.com/writer/cerebro/issues/362
func TestHandlerPanicAffectsOnlyItsOwnMessage(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		var log logBuffer
		h.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		h.Config.Workers, h.Config.Dedupe.MaxAttempts = 3, 2
		h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "k3" {
				var none *order
				return fmt.Sprint(none.Amount), nil
			}
			return "done", nil
		}
		for i := range 5 {
			h.aws.sendKeyed(fmt.Sprint("k", i+1), `{"amount":`+workertest.SecretCard+`}`)
		}
		w := h.StartWorker()
		elapse(time.Minute)
		extends := h.aws.server.CallCount("ChangeMessageVisibilityBatch")
		elapse(time.Minute)
		if n := h.aws.server.CallCount("ChangeMessageVisibilityBatch"); n != extends {
			t.Errorf("%d visibility calls after all messages were settled, want none", n-extends)
		}
		w.Stop()
		for _, id := range []string{"k1", "k2", "k4", "k5"} {
			h.WantRuns(id, 1)
			h.aws.wantState(keyOf(id), store.StateCompleted)
		}
		h.WantRuns("k3", 2)
		m := h.aws.wantDead(deadletter.Exhausted, `{"amount":`+workertest.SecretCard+`}`)
		for name, v := range m.Attributes {
			if strings.HasPrefix(name, "Claimonce-") && strings.Contains(v, workertest.SecretCard) {
				t.Errorf("attribute %s contains the payload: %q", name, v)
			}
		}
		if s := log.String(); strings.Contains(s, workertest.SecretCard) || !strings.Contains(s, "outcomes_test.go") {
			t.Errorf("want the stack in the log, and no payload: %s", s)
		}
		if got := h.aws.left(); len(got) != 0 {
			t.Errorf("%d messages left", len(got))
		}
	})
}
