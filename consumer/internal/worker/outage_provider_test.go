package worker_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// respondWith makes the handler sleep for the given duration and then return err for keys that start with prefix.
func (h *harness) respondWith(prefix string, takes time.Duration, err error) {
	others := h.Handle
	h.Handle = func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
		if !strings.HasPrefix(op.Key().ID, prefix) {
			return others(ctx, op, o)
		}
		elapse(takes)
		return "done", err
	}
}

// redeliver receives and nacks each visible message, so that the worker sees it as a redelivery.
func (h *harness) redeliver() {
	msgs, _, _ := h.Queue.TakeVisible(1000)
	for _, m := range msgs {
		_ = h.Queue.Nack(m, 0)
	}
}

func TestLargeGroupWithLongRetryAfterDoesNotBlockOtherMessages(t *testing.T) {
	for _, successes := range []int{0, 1} { // A success ends the outage, but not the RetryAfter delay.
		inBubble(t, func(t *testing.T, h *harness) {
			h.Queue.NoGroupBlocking = true
			h.respondWith("bad", 0, dedupe.RetryAfter(dedupe.Unavailable(errPlain), 50*time.Minute))
			h.Queue.Send(grouped("g", "bad")...)
			w := h.StartWorker()
			defer w.Stop()
			elapse(time.Second)
			h.SendMany("k", successes)
			elapse(time.Second)
			for i := range 300 {
				h.Queue.Send(grouped("g", fmt.Sprint("behind", i))...)
			}
			h.SendMany("good", 1)
			elapse(15 * time.Second)
			h.WantRuns("good0", 1)
			h.WantRuns("behind0", 0)
		})
	}
}

func TestFailingRetriesDoNotProlongAnOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.StartProviderOutage(0)
		h.Config.Workers, h.Config.Backoff = 1, time.Hour
		h.respondWith("retry", time.Second, errPlain)
		h.SendMany("retry", 100)
		h.redeliver()
		h.SendMany("bad", 10)
		defer h.StartWorker().Stop()
		elapse(time.Minute)
		h.SendMany("bad-late", 1) // Unblock the Receive call that began before the Unavailable errors.
		elapse(time.Second)
		h.SendMany("good", 1)
		elapse(46 * time.Second)
		h.WantRuns("good0", 1)
	})
}

func TestOneUnavailableMessageDoesNotBlockOtherRetries(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Workers, h.Config.Backoff = 2, time.Hour
		h.respondWith("retry", time.Second, errPlain)
		h.respondWith("bad", 5500*time.Millisecond, dedupe.Unavailable(errPlain))
		h.SendMany("bad", 1)
		h.SendMany("retry", 300)
		h.redeliver()
		h.RunWorkerFor(time.Minute)
		if n := len(withPrefix(h.IDsInRunOrder(), "retry")); n <= 40 {
			t.Errorf("got %d retries in a minute, want over 40", n)
		}
		if !h.Queue.Shared { // On a shared queue, requeuing waiting messages changes the order.
			h.WantRuns("retry40", 1)
		}
	})
}

func TestDeclinedTrialsDoNotDelayRecovery(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		o := h.StartProviderOutage(61 * time.Second)
		h.respondWith("declined", 0, dedupe.Permanent(errPlain))
		h.SendMany("k", 10)
		defer h.StartWorker().Stop()
		elapse(61 * time.Second)
		h.SendMany("declined", 5)
		o.WantRecovery(10, 100)
	})
}

func TestStoreFailuresDuringProviderOutageCauseNoExtraDeliveries(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		o := h.StartProviderOutage(time.Hour)
		h.Queue.Send(grouped("g", "a", "b")...)
		defer h.StartWorker().Stop()
		for range 15 {
			elapse(2*time.Minute + time.Millisecond)
			h.Store.FailAllCalls(errBroken)
			elapse(time.Minute)
			h.Store.FailAllCalls(nil)
		}
		o.WantRecovery(2, h.ifShared(400, 300)) // Each redelivery starts with a few rapid retries.
		h.wantNacksOnlyForHandoffs()
	})
}

// SQS may accept a visibility extension even if another worker has received the message in the meantime.
func TestMessageIsNotRetriedLocallyAfterVisibilityTimeoutLapses(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		began := time.Now()
		h.Queue.Faults.Extend = func(*queue.Message) error {
			if time.Since(began) < 27*time.Second { // The worker relies on only 90% of the visibility timeout.
				return errBroken
			}
			return nil
		}
		h.respondWith("k", 35*time.Second, dedupe.Unavailable(errPlain))
		h.SendMany("k", 1)
		h.RunWorkerFor(45 * time.Second)
		h.WantRuns("k0", 1)
	})
}

func TestOutageDoesNotHideAStuckWorker(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.StartProviderOutage(0)
		stuck := make(chan struct{})
		h.Config.Workers, h.Config.DeliveryContext = 1, hangBefore("m-stuck0", stuck)
		h.SendMany("bad", 1)
		h.SendMany("stuck", 1)
		w := h.StartWorker()
		defer w.Stop()
		defer close(stuck)
		if elapse(10 * time.Minute); w.Health().Live() {
			t.Error("the worker is reported as live even though it cannot try the provider")
		}
	})
}

func hangBefore(id string, until <-chan struct{}) func(context.Context, *queue.Message) context.Context {
	return func(ctx context.Context, m *queue.Message) context.Context {
		if m.ID == id {
			<-until
		}
		return ctx
	}
}

func TestSuccessfulRetriesDoNotIncreasePrefetch(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.respondWith("k", time.Second, nil)
		h.SendMany("k", 200)
		h.redeliver()
		w := h.StartWorker()
		defer w.Stop()
		if elapse(2500 * time.Millisecond); w.Health().InFlight > 26 {
			t.Errorf("got %d messages in flight, want at most 26", w.Health().InFlight)
		}
	})
}

func TestRetrySucceedsAfterRawHandlerClearsBody(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.StartProviderOutage(5 * time.Second)
		wipe := func(ctx context.Context, op *dedupe.Operation, m *queue.Message) (dedupe.Result, error) {
			clear(m.Body)
			_, err := h.CountAndHandle(ctx, op, order{})
			return dedupe.Result{}, err
		}
		c, err := workertest.NewConsumer(workertest.Operation, h.Queue, h.Store, consumer.Raw(wipe), h.Config)
		if err != nil {
			t.Fatal(err)
		}
		h.SendMany("k", 1)
		defer workertest.StartWorker(t, c).Stop()
		elapse(time.Minute)
		h.WantQueueEmpty()
	})
}

func TestOutageUsesNoAttemptsEvenIfEarlierHandlerSucceeds(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		o := h.StartProviderOutage(5 * time.Minute)
		h.respondWith("slow", 50*time.Second, nil)
		h.SendMany("slow", 1)
		defer h.StartWorker().Stop()
		elapse(time.Second)
		h.SendMany("k", 5)
		o.WantRecovery(5, 130)
	})
}

func TestDuplicatesDoNotConsumeOutageTrials(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.SendMany("done", 5)
		h.RunWorkerFor(time.Second)
		o := h.StartProviderOutage(61 * time.Second)
		h.SendMany("k", 10)
		defer h.StartWorker().Stop()
		elapse(61 * time.Second)
		h.SendMany("done", 5)
		o.WantRecovery(10, 100)
	})
}

func TestMaxAttemptsStillAppliesAfterUnavailableError(t *testing.T) {
	inBubble(t, func(_ *testing.T, h *harness) {
		h.Config.Dedupe.MaxAttempts = 3
		h.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			if h.RunCount("k0") == 1 {
				return "", errUnavailable
			}
			return "", errPlain
		}
		h.SendMany("k", 1)
		h.RunWorkerFor(10 * time.Minute)
		h.WantRuns("k0", 1+3) // one Unavailable error plus MaxAttempts
		h.WantDeadLetter("m-k0", deadletter.Exhausted)
	})
}

func TestPausedWorkerReportsNoOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.StartProviderOutage(time.Hour)
		h.SendMany("k", 10)
		w := h.StartWorker()
		defer w.Stop()
		elapse(time.Minute)
		w.Pause()
		// On a shared queue, an outage is reported for a minute after the last handoff timeout expires.
		elapse(time.Duration(h.ifShared(66, 1)) * time.Second)
		if w.Health().ProviderErr != nil {
			t.Error("the worker still reports an outage even though it has no message to try the provider with")
		}
	})
}

func TestHandleBatchStopsExtendingAbandonedMessage(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		stuck := make(chan struct{})
		defer close(stuck)
		h.Config.DeliveryContext = hangBefore("m-k0", stuck)
		h.Queue.Send(message("k0", `{"amount":1}`))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		msgs, _, _ := h.Queue.TakeVisible(1)
		batch, err := h.NewConsumer().HandleBatch(ctx, msgs)
		events := batch.Events
		if err != nil || len(events) != 1 || events[0].Disposition != queue.Abandoned {
			t.Fatalf("got %+v and %v, want one abandoned message", events, err)
		}
		if elapse(time.Minute); h.Queue.EntryByID("m-k0").VisibleAt.After(time.Now()) {
			t.Error("the message is still hidden")
		}
	})
}

func TestPoisonMessageDoesNotBlockOthersAndIsDeadLetteredAfterADay(t *testing.T) {
	basetest.SkipIfShort(t)
	inCostlyBubble(t, func(t *testing.T, h *harness) {
		h.StartProviderOutage(0)
		h.Config.Dedupe.MaxAttempts, h.Config.Workers, h.Queue.Visibility = 3, 1, time.Hour
		h.SendMany("bad", 1)
		defer h.StartWorker().Stop()
		for i := range 20 {
			elapse(time.Minute + 100*time.Millisecond)
			h.Queue.Send(message(fmt.Sprint("k", i), `{}`))
			elapse(time.Millisecond)
			h.WantRuns(fmt.Sprint("k", i), 1)
		}
		elapse(23 * time.Hour)
		h.wantNacksOnlyForHandoffs()
		elapse(time.Hour)
		h.WantDeadLetter("m-bad0", deadletter.Exhausted)
	})
}

func TestWorkerStaysPausedWhenOutagesEnd(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		o := h.StartProviderOutage(2 * time.Minute)
		h.SendMany("k", 30)
		w := h.StartWorker()
		defer w.Stop()
		elapse(time.Minute)
		h.Store.FailAllCalls(errBroken)
		elapse(30 * time.Second)
		w.Pause()
		h.Store.FailAllCalls(nil)
		elapse(5 * time.Minute)
		if paid, _ := o.PaidAndFailedCounts(); paid != 0 || w.Health().InFlight != 0 {
			t.Errorf("got %d payments and health %+v while paused, want none, and nothing in flight", paid, w.Health())
		}
		w.Resume()
		elapse(time.Second)
		h.WantQueueEmpty()
	})
}
