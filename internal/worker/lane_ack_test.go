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

// lingeringQueue is a shared queue whose acks linger as long as they may.
type lingeringQueue struct{ *fakeQueue }

func (q lingeringQueue) Describe() queue.Traits {
	return queue.Traits{Visibility: q.Visibility, Shared: true, MaxReceives: 100}
}

func (q lingeringQueue) Settle(ctx context.Context, m *queue.Message, d queue.Disposal) (bool, error) {
	if d.LingerUntil != nil {
		select {
		case <-d.LingerUntil:
		case <-time.After(time.Second):
		}
	}
	return q.fakeQueue.Settle(ctx, m, d)
}

// withLingeringGroup runs f with the messages a, b and c of one group on a lingeringQueue.
func withLingeringGroup(t *testing.T, f func(t *testing.T, r *rig)) {
	t.Helper()
	inBubble(t, func(t *testing.T, r *rig) {
		r.Source = lingeringQueue{r.Queue}
		r.Config.Workers = 3
		r.Queue.Send(grouped("g", "a", "b", "c")...)
		f(t, r)
	})
}

func wantStarts(t *testing.T, r *rig, want ...string) {
	t.Helper()
	if got := r.Order(); !slices.Equal(got, want) {
		t.Errorf("got the runs %q, want %q", got, want)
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

func TestSlowAcksHoldUpAStopButNoMessage(t *testing.T) {
	withLingeringGroup(t, func(t *testing.T, r *rig) {
		r.Queue.Faults.Ack = func(*queue.Message) error { return wait(t.Context(), 5*time.Second) }
		w := r.Start()
		elapse(2 * time.Second)
		r.Queue.Send(grouped("other", "x")...)
		elapse(time.Second)
		wantStarts(t, r, "a", "b", "c", "x")
		w.Stop()
		r.WantEmpty()
	})
}

func TestAckThatFailsAfterALaterNackKeepsTheOrder(t *testing.T) {
	withLingeringGroup(t, func(t *testing.T, r *rig) {
		r.Handle = failsOnce("b")
		r.Queue.Faults.Ack = func(m *queue.Message) error {
			if m.Receives > 1 {
				return nil
			}
			_ = wait(t.Context(), 5*time.Second)
			return errBroken
		}
		r.Work(3 * time.Minute)
		wantStarts(t, r, "a", "b", "b", "c")
		r.WantEmpty()
	})
}

func TestAcksStopLingeringWhenTheirLaneIsEmpty(t *testing.T) {
	for failing, want := range map[string]int{"none": 0, "b": 2, "c": 1} {
		withLingeringGroup(t, func(t *testing.T, r *rig) {
			r.Handle = failsOnce(failing)
			defer r.Start().Stop()
			elapse(time.Millisecond)
			if got := r.Queue.Left(); got != want {
				t.Errorf("%s fails: got %d messages in the queue, want %d", failing, got, want)
			}
		})
	}
}

func TestStopSendsTheLingeringAcksOfAGroup(t *testing.T) {
	withLingeringGroup(t, func(t *testing.T, r *rig) {
		r.Handle = workertest.Takes(400 * time.Millisecond)
		w := r.Start()
		elapse(500 * time.Millisecond)
		before := r.Queue.Count("ack")
		w.Cancel()
		elapse(time.Millisecond)
		if after := r.Queue.Count("ack"); before != 0 || after != 1 {
			t.Errorf("got %d acks before the stop and %d after it, want 0 and 1", before, after)
		}
		w.Stop()
		wantStarts(t, r, "a", "b")
		r.Work(time.Minute)
		wantStarts(t, r, "a", "b", "c")
		r.WantEmpty()
	})
}
