package worker_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
)

// slow is a queue whose answers and hand-backs take their time.
type slow struct {
	*fakeQueue

	dice *workertest.Dice
}

func (s *slow) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	msgs, err := s.fakeQueue.Receive(ctx, limit)
	elapse(s.dice.UpTo(20 * time.Millisecond))
	return msgs, err
}

func (s *slow) Settle(ctx context.Context, m *queue.Message, d queue.Disposal) (bool, error) {
	if d.Disposition == queue.Nacked {
		elapse(s.dice.UpTo(30 * time.Millisecond))
		defer func() { elapse(s.dice.UpTo(30 * time.Millisecond)) }()
	}
	return s.fakeQueue.Settle(ctx, m, d)
}

// Slow calls, pauses and failing heads neither reorder a group nor cause endless nacks. An eager source breaks the
// contract by delivering past a delayed message, so it is tested without failures.
func TestRandomCallsKeepTheOrderOfGroups(t *testing.T) {
	for seed := range basetest.Seeds(t, basetest.SeedCount(40, 200)) {
		eager := seed%2 == 0
		t.Run(fmt.Sprintf("eager %v seed %d", eager, seed), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				d := workertest.NewDice(seed)
				r.Queue.Eager, r.Source, r.Config.Workers = eager, &slow{r.Queue, d}, 1+int(seed%5)
				r.Config.Ledger.AttemptBound = 1000 // Five failures in a row do happen among 6,000 messages.
				r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
					err := wait(ctx, d.UpTo(5*time.Millisecond))
					if !eager && d.Roll(0.1) {
						err = dedupe.RetryAfter(errPlain, d.UpTo(50*time.Millisecond))
					}
					return "done", err
				}
				w := r.Start()
				var want [3][]string
				for i := range 60 {
					id := fmt.Sprintf("g%d-%03d", i%3, i)
					want[i%3] = append(want[i%3], id)
					r.Queue.Send(inGroup(fmt.Sprint("g", i%3), message(id, `{"amount":1}`)))
					elapse(d.UpTo(3 * time.Millisecond))
					if d.Roll(0.3) {
						w.Pause()
						elapse(d.UpTo(10 * time.Millisecond))
						w.Resume()
					}
				}
				elapse(time.Minute)
				w.Stop()
				r.WantEmpty()
				for g := range want {
					if got := slices.Compact(of(r.Order(), fmt.Sprint("g", g))); !slices.Equal(got, want[g]) {
						t.Errorf("group %d ran %q, want %q", g, got, want[g])
					}
				}
				for _, e := range r.Queue.Entries {
					if n := len(e.Receives); n > 15 {
						t.Errorf("%s was received %d times", e.Message.ID, n)
					}
				}
			})
		})
	}
}
