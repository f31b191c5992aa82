package worker_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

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
		r.Config.OnAbandoned = dedupe.Reconcile
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			return "", context.DeadlineExceeded
		}
		r.Source = departing{r.Queue}
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(time.Hour)
		r.WantDead("m-k", deadletter.Pending)
	})
}
