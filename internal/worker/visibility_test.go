package worker_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

func TestUSR01_NothingStartsAfterItsVisibilityEnded(t *testing.T) {
	for name, delay := range map[string]func(r *rig){
		"slow claim": func(r *rig) { r.Store.Takes = 35 * time.Second },
		"store outage": func(r *rig) {
			r.Store.Fail(errPlain)
			time.AfterFunc(35*time.Second, func() { r.Store.Fail(nil) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.Queue.Faults.Extend = func(m *queue.Message) error {
					if m.Receives == 1 {
						return errPlain
					}
					return nil
				}
				r.Config.Ledger.Lease = 5 * time.Minute
				delay(r)
				r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
					if consumer.FromContext(ctx).Receives == 1 {
						t.Error("the handler ran on the expired delivery")
					}
					return "done", nil
				}
				r.Queue.Send(message("k", `{"amount":1}`))
				r.Work(20 * time.Minute)
				r.WantRuns("k", 1)
				r.WantEmpty()
			})
		})
	}
}

// departing tells a second after each delivery that another worker will have it, and says how long a pending message
// may wait.
type departing struct{ *fakeQueue }

func (s departing) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	ms, err := s.fakeQueue.Receive(ctx, limit)
	for _, m := range ms {
		gone := make(chan struct{})
		m.HandedOver = gone
		time.AfterFunc(time.Second, func() { close(gone) })
	}
	return ms, err
}

func (s departing) Describe() queue.Traits {
	t := s.fakeQueue.Describe()
	t.PendingBound = 10 * time.Minute
	return t
}

// A message that another worker will have: its handler goes on if it runs, and is not started if it waits.
func TestHoldOverEndsOnlyWhatWaits(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Workers = 1
		r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			return "", wait(ctx, 5*time.Second)
		}
		r.Source = departing{r.Queue}
		r.Queue.Send(message("runs", `{"amount":1}`), message("waits", `{"amount":1}`))
		w := r.Start()
		elapse(10 * time.Second)
		w.Stop()
		runs, waits := "runs", "waits"
		if r.First("m-runs").Disposition == queue.Abandoned {
			runs, waits = waits, runs // which of them comes first is open
		}
		if e := r.First("m-" + runs); e.Disposition != queue.Acked || !e.Ran {
			t.Errorf("got %+v of the one that ran, want it acked", e)
		}
		if e := r.First("m-" + waits); e.Disposition != queue.Abandoned || e.Ran || e.Duration > 2*time.Second {
			t.Errorf("got %+v of the one that waited, want it left after a second", e)
		}
	})
}

// A source whose offset cannot pass a message recommends how long to wait for an unknown outcome.
func TestSourceBoundsPending(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Recovery = dedupe.AtMostOnce()
		r.Handle = workertest.Fails(context.DeadlineExceeded)
		r.Source = departing{r.Queue}
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(time.Hour)
		r.WantDead("m-k", deadletter.Pending)
	})
}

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
		if rec.State != store.StateRetryable || rec.Attempt != 0 || rec.NeedsAttention != 0 {
			t.Errorf("the record is %v after attempt %d, troubled %d; want retryable with no attempt counted",
				rec.State, rec.Attempt, rec.NeedsAttention)
		}
		if n := int(src.left.Load()); n < 7 {
			t.Errorf("the source heard of %d messages left alone, want all", n)
		}
	})
}
