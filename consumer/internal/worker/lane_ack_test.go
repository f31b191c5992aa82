package worker_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
)

// lingeringQueue is a shared queue that delays each ack for as long as LingerUntil allows, up to one second.
type lingeringQueue struct{ *fakeQueue }

func (q lingeringQueue) Describe() queue.Capabilities {
	return queue.Capabilities{VisibilityTimeout: q.Visibility, CompetingConsumers: true, MaxReceives: 100}
}

func (q lingeringQueue) Settle(ctx context.Context, m *queue.Message, settlement queue.Settlement) (bool, error) {
	if settlement.LingerUntil != nil {
		select {
		case <-settlement.LingerUntil:
		case <-time.After(time.Second):
		}
	}
	return q.fakeQueue.Settle(ctx, m, settlement)
}

// withLingeringGroup runs f on a lingeringQueue that contains messages a, b and c, all in the same group.
func withLingeringGroup(t *testing.T, f func(t *testing.T, h *harness)) {
	t.Helper()
	inBubble(t, func(t *testing.T, h *harness) {
		h.Source = lingeringQueue{h.Queue}
		h.Config.Workers = 3
		h.Queue.Send(grouped("g", "a", "b", "c")...)
		f(t, h)
	})
}

func wantStarts(t *testing.T, h *harness, want ...string) {
	t.Helper()
	if got := h.IDsInRunOrder(); !slices.Equal(got, want) {
		t.Errorf("ran %q, want %q", got, want)
	}
}

func failsOnce(id string) workertest.Handler {
	return func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
		if op.Key().ID == id && op.Attempt() == 1 {
			return "", errPlain
		}
		return "done", nil
	}
}

func TestSlowAcksDelayShutdownButNotOtherMessages(t *testing.T) {
	withLingeringGroup(t, func(t *testing.T, h *harness) {
		h.Queue.Faults.Ack = func(*queue.Message) error { return wait(t.Context(), 5*time.Second) }
		w := h.StartWorker()
		elapse(2 * time.Second)
		h.Queue.Send(grouped("other", "x")...)
		elapse(time.Second)
		wantStarts(t, h, "a", "b", "c", "x")
		w.Stop()
		h.WantQueueEmpty()
	})
}

func TestOrderIsPreservedWhenAckFailsAfterLaterNack(t *testing.T) {
	withLingeringGroup(t, func(t *testing.T, h *harness) {
		h.Handle = failsOnce("b")
		h.Queue.Faults.Ack = func(m *queue.Message) error {
			if m.ReceiveCount > 1 {
				return nil
			}
			_ = wait(t.Context(), 5*time.Second)
			return errBroken
		}
		h.RunWorkerFor(3 * time.Minute)
		wantStarts(t, h, "a", "b", "b", "c")
		h.WantQueueEmpty()
	})
}

func TestAcksStopLingeringWhenTheirLaneIsEmpty(t *testing.T) {
	for failing, want := range map[string]int{"none": 0, "b": 2, "c": 1} {
		withLingeringGroup(t, func(t *testing.T, h *harness) {
			h.Handle = failsOnce(failing)
			defer h.StartWorker().Stop()
			elapse(time.Millisecond)
			if got := h.Queue.UnsettledCount(); got != want {
				t.Errorf("%s fails: got %d messages in the queue, want %d", failing, got, want)
			}
		})
	}
}

func TestShutdownFlushesLingeringAcks(t *testing.T) {
	withLingeringGroup(t, func(t *testing.T, h *harness) {
		h.Handle = workertest.SlowHandler(400 * time.Millisecond)
		w := h.StartWorker()
		elapse(500 * time.Millisecond)
		before := h.Queue.CallCount("ack")
		w.Cancel()
		elapse(time.Millisecond)
		if after := h.Queue.CallCount("ack"); before != 0 || after != 1 {
			t.Errorf("got %d acks before shutdown and %d after, want 0 and 1", before, after)
		}
		w.Stop()
		wantStarts(t, h, "a", "b")
		h.RunWorkerFor(time.Minute)
		wantStarts(t, h, "a", "b", "c")
		h.WantQueueEmpty()
	})
}
