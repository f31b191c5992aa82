package consumer_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// agedMessage returns a message of the given age from a queue with a retention period of 100 minutes.
func agedMessage(key string, age time.Duration) queue.Message {
	m := message(key, `{}`)
	m.EnqueuedAt, m.Retention = time.Now().Add(-age), 100*time.Minute
	return m
}

func TestFailingMessageIsDeadLetteredInTheLastTenthOfItsRetention(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		recovery dedupe.Recovery
		err      error
		reason   string
	}{
		"delayed": {dedupe.SameKey(time.Hour), dedupe.RetryAfter(errPlain, time.Hour), deadletter.RetentionEnding},
		"kept":    {dedupe.SameKey(time.Hour), dedupe.Unavailable(errPlain), deadletter.RetentionEnding},
		"unknown": {dedupe.AtMostOnce(), errPlain, deadletter.OutcomeUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			withReceiveLimit(t, 100, func(t *testing.T, h *harness) {
				h.Config.Recovery = c.recovery
				h.Handle = workertest.SingleStepHandler(workertest.HandlerFailingWith(c.err))
				h.Queue.Send(agedMessage("k", 85*time.Minute))
				defer h.StartWorker().Stop()
				if elapse(5*time.Minute - time.Second); len(h.Queue.DeadLetters()) > 0 {
					t.Error("got a dead letter before the last tenth of the retention period")
				}
				elapse(2 * time.Second)
				h.wantListedDeadLetter(c.reason)
			})
		})
	}
}

func TestKeptMessageIsReleasedHalfwayThroughRetention(t *testing.T) {
	t.Parallel()
	withReceiveLimit(t, 3, func(t *testing.T, h *harness) {
		h.Handle = workertest.HandlerFailingWith(dedupe.Unavailable(errPlain))
		m := agedMessage("k", 45*time.Minute)
		h.Queue.Send(m)
		h.RunWorkerFor(7 * time.Minute)
		h.wantListedDeadLetter(deadletter.Exhausted)
		got := h.Queue.EntryByID("m-k").ReceiveTimes
		if len(got) != 3 || got[1].Sub(m.EnqueuedAt).Round(time.Second) != 50*time.Minute ||
			got[2].Sub(got[1]).Round(time.Second) != h.Queue.Visibility {
			t.Errorf("got deliveries %v, want the second halfway through the retention period "+
				"and the third one visibility timeout later", got)
		}
	})
}

func TestMessagesNearRetentionLimitRunWithoutGivingUp(t *testing.T) {
	t.Parallel()
	withReceiveLimit(t, 5, func(_ *testing.T, h *harness) {
		h.SetJobHandler(func(ctx context.Context, o order) error {
			if o.Amount == 0 || h.RunCount("k") > 1 {
				return nil
			}
			return h.orGiveUp(ctx, errLocked)
		})
		failsOnce := agedMessage("k", 99*time.Minute)
		failsOnce.Body = []byte(`{"amount":1}`)
		h.Queue.Send(failsOnce, agedMessage("healthy", 99*time.Minute))
		defer h.StartWorker().Stop()
		elapse(time.Second)
		h.WantState("healthy", store.StateCompleted)
		h.WantDeadLetter("m-k", deadletter.RetentionEnding)
		h.wantNotices(0)
		h.Queue.Redrive()
		elapse(time.Second)
		h.WantState("k", store.StateCompleted)
	})
}

// The redeliveries must not run the handler, or it would give up on the job during the last one.
func TestDeniedDeadLetteringRedeliversWithoutRunningHandler(t *testing.T) {
	t.Parallel()
	withReceiveLimit(t, 3, func(t *testing.T, h *harness) {
		log := h.captureLog()
		h.Queue.Faults.DeadLetter = func(*queue.Message) error { return queue.ErrMisconfigured }
		h.Handle = workertest.HandlerFailingWith(errPlain)
		h.Queue.Send(agedMessage("k", 91*time.Minute))
		h.RunWorkerFor(2500 * time.Millisecond)
		h.WantRuns("k", 1)
		wantLines(t, log, "could not be dead-lettered; the queue will move it", 1)
		wantLines(t, log, "could not be dead-lettered; it will be redelivered", 0)
	})
}

func TestKeptMessageIsDeadLetteredInTimeWhileTheStoreIsDown(t *testing.T) {
	t.Parallel()
	withReceiveLimit(t, 5, func(_ *testing.T, h *harness) {
		defer h.StartWorker().Stop()
		elapse(time.Second)
		h.Store.FailAllCalls(errPlain)
		h.Queue.Send(agedMessage("k", 90*time.Minute))
		elapse(6 * time.Minute)
		h.WantDeadLetter("m-k", deadletter.RetentionEnding)
	})
}

func TestRateLimitedMessageWaitsUntilRetentionNearlyExpires(t *testing.T) {
	t.Parallel()
	withReceiveLimit(t, 100, func(t *testing.T, h *harness) {
		h.Config.TenantLimiter = exhaustedLimiter{}
		h.Queue.Send(agedMessage("k", 91*time.Minute))
		defer h.StartWorker().Stop()
		if elapse(3 * time.Minute); len(h.Queue.DeadLetters()) > 0 {
			t.Error("a healthy message was dead-lettered while it still had time to run")
		}
		elapse(2 * time.Minute)
		h.WantDeadLetter("m-k", deadletter.RetentionEnding)
	})
}

func TestMaxPartialAppliesInSecondHalfOfRetention(t *testing.T) {
	t.Parallel()
	withReceiveLimit(t, 100, func(_ *testing.T, h *harness) {
		h.Config.MaxPartial, h.Config.Workers = 1, 1
		h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			_, _ = dedupe.Step(ctx, op, "hold", func(context.Context, string) (string, error) { return "id", nil })
			return "", dedupe.Unavailable(errPlain)
		}
		h.Queue.Send(agedMessage("k", time.Hour), agedMessage("next", time.Hour))
		h.RunWorkerFor(5 * time.Minute)
		h.WantRuns("next", 0)
	})
}

func TestOldMessagesWaitingForSlotAfterOutageStillRun(t *testing.T) {
	t.Parallel()
	inBubble(t, func(_ *testing.T, h *harness) {
		h.Queue.Visibility, h.Config.Workers = time.Hour, 1
		h.Source = sourceWithoutVisibility{h.Queue}
		end := time.Now().Add(time.Minute)
		h.Handle = func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
			if time.Now().Before(end) {
				return "", dedupe.Unavailable(errPlain)
			}
			return workertest.SlowHandler(20*time.Minute)(ctx, op, o)
		}
		for i := range 2 {
			h.Queue.Send(agedMessage(fmt.Sprint("k", i), 51*time.Minute))
		}
		h.RunWorkerFor(45 * time.Minute)
		h.WantQueueEmpty()
	})
}

// sourceWithoutVisibility is a source that, like Kafka, has no visibility timeout.
type sourceWithoutVisibility struct{ queue.Source }

func (sourceWithoutVisibility) Describe() queue.Capabilities { return queue.Capabilities{} }

func TestKeptMessagesAreDeadLetteredInTimeAcrossConsecutiveOutages(t *testing.T) {
	t.Parallel()
	for _, storeFails := range []bool{false, true} { // If false, unknown outcomes throttle the worker instead.
		inBubble(t, func(t *testing.T, h *harness) {
			const records = 60
			h.Queue.Visibility, h.Source = time.Hour, sourceWithoutVisibility{h.Queue}
			h.Config.Recovery, h.Config.Workers = dedupe.AtMostOnce(), 1
			h.Config.DeadLetterUnknownInGroup = true
			end := time.Now().Add(time.Minute)
			h.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
				if time.Now().Before(end) || storeFails {
					return "", dedupe.Unavailable(errPlain)
				}
				return "", errPlain
			}
			for i := range records {
				key := fmt.Sprint("k", i)
				h.Queue.Send(workertest.WithMessageGroup(key, agedMessage(key, 80*time.Minute)))
			}
			defer h.StartWorker().Stop()
			elapse(time.Minute + time.Millisecond)
			if storeFails {
				h.Store.FailAllCalls(errPlain)
			}
			elapse(18 * time.Minute)
			if got := len(h.Queue.DeadLetters()); got != records {
				t.Errorf("store fails %t: got %d dead letters, want %d", storeFails, got, records)
			}
		})
	}
}
