package worker_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// rebalancing takes every delivery back a second after it was received, and counts what it is told to leave.
type rebalancing struct {
	*fakeQueue

	left atomic.Int32
}

func (s *rebalancing) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	ms, err := s.fakeQueue.Receive(ctx, limit)
	for _, m := range ms {
		gone := make(chan struct{})
		m.Revoked = gone
		time.AfterFunc(time.Second, func() { close(gone) })
	}
	return ms, err
}

func (s *rebalancing) Settle(ctx context.Context, m *queue.Message, d queue.Disposal) (bool, error) {
	if d.Disposition == queue.Abandoned {
		s.left.Add(1)
	}
	return s.fakeQueue.Settle(ctx, m, d)
}

// A handler interrupted by a rebalance has not failed, so its attempt does not count. The source is told of each
// abandoned message.
func TestRevocationCostsNoAttempt(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			<-ctx.Done()
			return "", context.Cause(ctx)
		}
		src := &rebalancing{fakeQueue: r.Queue}
		r.Source = src
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(10 * time.Minute)
		if n := r.Ran("k"); n < 7 {
			t.Fatalf("%d runs, want more than the attempt bound", n)
		}
		rec := workertest.Seen(t, r.Consumer().Ledger(), keyOf("k"))
		if rec.State != store.StateReleased || rec.Attempt != 0 || rec.NeedsAttention != 0 {
			t.Errorf("the record is %v after attempt %d, troubled %d; want released with no attempt counted",
				rec.State, rec.Attempt, rec.NeedsAttention)
		}
		if n := int(src.left.Load()); n < 7 {
			t.Errorf("the source heard of %d messages left alone, want all", n)
		}
	})
}
