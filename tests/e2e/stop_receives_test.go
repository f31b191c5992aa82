package e2e_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// wantReceives checks how many receives the last message in the queue has used.
func (c *fakeAWS) wantReceives(want int) {
	c.t.Helper()
	left := c.left()
	if len(left) == 0 {
		c.t.Fatalf("got an empty queue and %d dead letters, want %d receives", len(c.deadLetters()), want)
	}
	if got := left[len(left)-1].ReceiveCount; got != want {
		c.t.Errorf("got %d receives, want %d", got, want)
	}
}

// awaitRuns returns a few seconds after the nth run starts. By then, the worker has begun a poll that outlasts a drain.
func (h *harness) awaitRuns(id string, n int) {
	h.T.Helper()
	for deadline := time.Now().Add(time.Hour); h.RunCount(id) < n; elapse(time.Second) {
		if time.Now().After(deadline) {
			h.T.Errorf("got %d runs and %d dead letters, want %d runs", h.RunCount(id), len(h.aws.deadLetters()), n)
			return
		}
	}
	elapse(2 * time.Second)
}

// The last poll of a worker that is shutting down stays open after the drain, so it can receive the message that this
// worker, or another one in the same deploy, has just requeued.
func TestLongJobSurvivesFourShutdownsWithFiveReceives(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		fifo    bool
		workers int
	}{
		"one worker": {false, 1}, "three workers": {false, 3},
		"FIFO, one worker": {true, 1}, "FIFO, three workers": {true, 3},
	} {
		t.Run(name, func(t *testing.T) {
			withAWS(t, func(_ *testing.T, h *harness) {
				h.SetJobHandler(func(ctx context.Context, _ order) error { return wait(ctx, time.Minute) })
				if c.fifo {
					h.aws.useFIFO("30", 5)
					h.aws.sendToGroup("a", "k")
				} else {
					h.aws.setMaxReceives(5)
					h.aws.sendKeyed("k", `{}`)
				}
				for deploy := 1; deploy <= 4; deploy++ {
					var fleet []*worker
					for range c.workers {
						fleet = append(fleet, h.StartWorker())
					}
					h.awaitRuns("k", deploy)
					for _, w := range fleet {
						w.Cancel()
					}
					for _, w := range fleet {
						w.Stop()
					}
					h.aws.wantReceives(deploy)
				}
				h.RunWorkerFor(20 * time.Minute)
				h.aws.wantState(keyOf("k"), store.StateCompleted)
				h.aws.wantEmpty()
			})
		})
	}
}

func TestPauseCostsAWaitingMessageOneOfFiveReceives(t *testing.T) {
	t.Parallel()
	withAWS(t, func(_ *testing.T, h *harness) {
		h.aws.setMaxReceives(5)
		h.SetJobHandler(func(context.Context, order) error { return dedupe.Unavailable(errPlain) })
		h.aws.sendKeyed("k", `{}`)
		w := h.StartWorker()
		defer w.Stop()
		h.awaitRuns("k", 1)
		w.Pause()
		elapse(time.Minute)
		h.aws.wantReceives(1)
	})
}
