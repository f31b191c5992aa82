package consumer_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// settlementSpy wraps a source and reports each settlement on a channel.
type settlementSpy struct {
	queue.Source

	settled chan queue.Settlement
}

func (s settlementSpy) Settle(ctx context.Context, m *queue.Message, settlement queue.Settlement) (bool, error) {
	s.settled <- settlement
	return s.Source.Settle(ctx, m, settlement)
}

func TestRepeatedCrashIsNackedWithAttemptBasedBackoff(t *testing.T) {
	t.Parallel()
	for name, lookup := range map[string]bool{"rerun": false, "lookup": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T, h *harness) {
				if lookup {
					h.UseLookup(workertest.FixedLookup(false, nil))
				}
				h.Config.Backoff = 20 * time.Minute // The backoff after the second attempt is 20 to 40 minutes.
				h.Config.MaxBackoff = time.Hour
				h.Handle = workertest.SingleStepHandler(workertest.SlowHandler(time.Second))
				h.Queue.Send(message("k", `{"amount":1}`))
				h.Store.Put(h.crashedTwice("k"))

				duplicate := message("k", `{"amount":1}`)
				duplicate.ID = "duplicate"
				h.Queue.Send(duplicate)
				spy := settlementSpy{h.Queue, make(chan queue.Settlement, 1)}
				c, err := workertest.NewConsumer(operation, spy, h.Store, consumer.JSON(h.CountAndHandle), h.Config)
				if err != nil {
					t.Fatal(err)
				}
				w := workertest.StartWorker(t, c)
				got := <-spy.settled
				w.Stop()
				h.WantRuns("k", 1)
				if got.Disposition != queue.Nacked || got.Delay < 20*time.Minute || got.Delay > time.Hour {
					t.Errorf("got %+v, want a nack with a delay of 20 minutes to an hour", got)
				}
				if !got.Backoff {
					t.Error("Backoff is not set, so the delay may be lost on restart")
				}
			})
		})
	}
}

func TestRepeatedCrashIsLoggedAsAnError(t *testing.T) {
	t.Parallel()
	for crashes, want := range map[int]int{1: 0, 2: 1} {
		inBubble(t, func(t *testing.T, h *harness) {
			h.SetJobHandler(func(ctx context.Context, _ workertest.OrderPayload) error {
				return wait(ctx, time.Second)
			})
			h.Queue.Send(message("k", `{"amount":1}`))
			rec := h.crashedTwice("k")
			if crashes == 1 {
				rec.Retry.Attempt, rec.ReasonCode = 1, ""
			}
			h.Store.Put(rec)
			log := &logBuffer{}
			h.Config.Logger = slog.New(slog.NewTextHandler(log, nil))
			h.Queue.Send(message("k", `{"amount":1}`))
			h.RunWorkerFor(10 * time.Minute)
			wantLines(t, log, `level=ERROR msg="the worker died or stalled during consecutive.*key_hash=`, want)
			h.WantRuns("k", 2)
		})
	}
}

// crashedTwice runs the queued message and returns a snapshot of its record, modified to look as if two consecutive
// attempts had crashed during the step.
func (h *harness) crashedTwice(id string) store.Record {
	w := h.StartWorker()
	elapse(time.Second / 2)
	rec := h.Store.PeekRecord(keyOf(id))
	elapse(2 * time.Minute)
	w.Stop()
	rec.Retry.Attempt = 2
	rec.ReasonCode = store.ReasonCrashed
	return rec
}
