package kafka_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// KAF-02: what is done behind a record that is not must not be committed past it.
func TestPositionStopsAtWhatIsNotDoneKAF02(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 1)
		stuck := make(chan struct{})
		x.handle = func(ctx context.Context, op *dedupe.Operation, _ *queue.Message) error {
			if op.Key().ID == "p0-4" && op.Attempt() == 1 {
				select {
				case <-stuck:
				case <-ctx.Done():
				}
			}
			return ctx.Err()
		}
		first := x.start()
		x.jobs(0, 10)
		x.await("the others are done", time.Minute, func() bool { return len(x.ran()) == 9 && x.committed()[0] == 4 })
		time.Sleep(5 * time.Second)
		if got := x.committed()[0]; got != 4 {
			t.Errorf("%d is committed while 4 is not done", got)
		}
		first.kill()
		x.start()
		x.await("all are done", 5*time.Minute, func() bool { return x.committed()[0] == 10 })
		x.once(10)
	})
}

// KAF-01 and KAF-04: a rebalance while a handler runs for longer than it waits. What was buffered starts once, at its
// new owner; what runs goes on, and its copy waits for it.
func TestRebalanceWhileHandlersRunKAF01KAF04(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 2)
		x.cfg.Workers = 2
		x.handle = func(ctx context.Context, op *dedupe.Operation, _ *queue.Message) error {
			switch op.Key().ID {
			case "p0-3", "p1-3":
				select {
				case <-time.After(90 * time.Second):
				case <-ctx.Done():
					t.Errorf("the handler of %s was cut off: %v", op.Key().ID, context.Cause(ctx))
				}
			default:
				<-time.After(10 * time.Millisecond)
			}
			return nil
		}
		x.start()
		x.jobs(0, 20)
		x.jobs(1, 20)
		x.await("both are stuck", time.Minute, func() bool { return len(x.ran()) >= 6 })
		x.start()
		x.await("all are done", 10*time.Minute, func() bool { c := x.committed(); return c[0] == 20 && c[1] == 20 })
		x.once(40)
		if g := x.GroupInfo("g"); len(g.Members) != 2 || g.Members[0].NumAssigned() != 1 {
			t.Errorf("got group %+v, want a partition for each", g)
		}
	})
}
