package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// Ten messages arrive during a long poll, 200 ms after shutdown begins. The worker must return them to the queue
// immediately, preserving their order and without creating records.
func TestFIFORequeuesMessagesReceivedDuringShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		h.aws = newCloud(t, awstest.New(), "work")
		h.aws.useFIFO("600", 1000)
		h.Config.DrainTimeout = 5 * time.Second
		w := h.StartWorker()
		elapse(5 * time.Second)
		w.Cancel()
		elapse(200 * time.Millisecond)
		var want []string
		for i := range 5 {
			h.aws.sendToGroup("a", fmt.Sprint("a", i))
			want = append(want, fmt.Sprint("a", i))
		}
		for i := range 5 {
			h.aws.sendToGroup("b", fmt.Sprint("b", i))
		}
		if err := <-w.Done; err != nil {
			t.Fatal(err)
		}
		stopped := time.Now()
		for _, id := range want {
			h.WantRuns(id, 0)
			h.aws.wantState(keyOf(id), store.StateAbsent)
		}
		other := h.StartWorker()
		elapse(3 * time.Second)
		if got := workertest.FilterByPrefix(h.IDsInRunOrder(), "a"); !slices.Equal(got, want) {
			t.Errorf("%v after shutdown, another worker had run %q, want a0 to a4 in order", time.Since(stopped), got)
		}
		other.Stop()
		h.aws.wantEmpty()
	})
}

// If a handler outlasts the drain timeout, its context is canceled, its claim is released according to the recovery
// mode, and its message is requeued immediately. If the mode allows a retry, another worker runs the message within
// seconds, ahead of the rest of its group.
func TestFIFOPreservesOrderWhenDrainTimesOut(t *testing.T) {
	for _, c := range []struct {
		mode  store.RecoveryMode
		state store.State
		order []string
	}{
		{store.Rerun, store.StateRetryable, []string{"a1", "a1", "a2"}},
		{store.RerunUnlessStarted, store.StateRetryable, []string{"a1", "a1", "a2"}},
		{store.NoRerun, store.StateUnknown, []string{"a1"}},
	} {
		t.Run(c.mode.String(), func(t *testing.T) {
			withFIFO(t, func(t *testing.T, h *harness) {
				h.Config.Recovery, h.Config.DrainTimeout = inMode(c.mode), time.Second
				h.aws.access.WaitTime = time.Second // Shutdown waits for the long poll to return.
				var cause error
				h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
					err := wait(ctx, 3*time.Second)
					if err != nil {
						cause = err
					}
					return "done", err
				}
				h.aws.sendToGroup("a", "a1", "a2")
				w := h.StartWorker()
				elapse(time.Second)
				if took := w.Stop(); took > 2*time.Second {
					t.Errorf("shutdown took %v, want about the 1s drain timeout", took)
				}
				if !errors.Is(cause, dedupe.ErrDraining) {
					t.Errorf("the handler's context was canceled with %v, want ErrDraining", cause)
				}
				h.aws.wantState(keyOf("a1"), c.state)
				if n := w.Health().BlockedGroups; c.mode != store.NoRerun && n != 0 {
					t.Errorf("got %d blocked groups after shutdown, want 0", n)
				}
				other := h.StartWorker()
				elapse(10 * time.Second)
				other.Stop()
				if got := h.IDsInRunOrder(); !slices.Equal(got, c.order) {
					t.Errorf("ran %q, want %q", got, c.order)
				}
			})
		})
	}
}

// When the first message in a group has an unknown outcome, DeadLetterUnknownInGroup determines whether the group waits
// for that message or continues without it.
func TestFIFOUnknownOutcomeBlocksGroupUnlessDeadLettered(t *testing.T) {
	for name, skip := range map[string]bool{"block": false, "skip": true} {
		t.Run(name, func(t *testing.T) {
			withFIFO(t, func(t *testing.T, r *harness) {
				r.Config.Recovery, r.Config.DeadLetterUnknownInGroup = dedupe.AtMostOnce(), skip
				r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
					if op.Key().ID == "a1" {
						return "", errPlain
					}
					return "done", nil
				}
				claimAndCrash(t, r, "b1")
				r.aws.sendToGroup("a", "a1", "a2")
				r.aws.sendToGroup("b", "b1", "b2") // b1 becomes unknown through an expired lease, not an error.
				w := r.StartWorker()
				elapse(5 * time.Minute)
				for _, id := range []string{"a1", "b1"} {
					if rec := r.aws.wantState(keyOf(id), store.StateUnknown); rec.Attention.At.IsZero() {
						t.Errorf("record %s is not marked as needing attention", id)
					}
				}
				h, deadLetters := w.Health(), len(r.aws.deadLetters())
				w.Stop()
				if !skip {
					if r.RunCount("a2") != 0 || r.RunCount("b2") != 0 || deadLetters != 0 || h.BlockedGroups != 2 {
						t.Errorf("ran %q, %d dead letters, %d groups blocked; want both groups to wait",
							r.IDsInRunOrder(), deadLetters, h.BlockedGroups)
					}
					return
				}
				if r.RunCount("a2") != 1 || r.RunCount("b2") != 1 || deadLetters != 2 || h.BlockedGroups != 0 {
					t.Errorf("ran %q, %d dead letters, %d groups blocked; want both groups to continue",
						r.IDsInRunOrder(), deadLetters, h.BlockedGroups)
				}
				m := r.aws.wantDead(deadletter.OutcomeUnknown, `{"amount":1}`)
				if m.Attributes["Claimonce-Identity"] == "" {
					t.Errorf("got dead letter %+v, want a Claimonce-Identity attribute", m)
				}
			})
		})
	}
}
