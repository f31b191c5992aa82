package worker_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer/internal/worker"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// neighbor returns a second harness with the same queue and store, so that a test can inject a fault into only one of
// two workers.
func (h *harness) neighbor() *harness {
	n := &harness{workertest.NewHarness(h.T)}
	n.Queue, n.Store, n.Config = h.Queue, h.Store, h.Config
	return n
}

// numbered returns the ith message in a sequence. If tenants is positive, messages are assigned round-robin to that
// many tenants.
func numbered(i, tenants int) queue.Message {
	key := fmt.Sprintf("k%02d", i)
	if tenants == 0 {
		return message(key, `{}`)
	}
	return workertest.TenantMessage(fmt.Sprint("t", i%tenants), key)
}

func (h *harness) failProvider() { h.Handle = workertest.HandlerFailingWith(errUnavailable) }

func (h *harness) failStore() {
	h.Store = workertest.NewStore()
	h.Store.FailAllCalls(errBroken)
}

// failWrites makes store writes fail while pings still succeed, as happens to a worker in the old region after a
// failover.
func (h *harness) failWrites() {
	h.Store = workertest.NewStore()
	h.Store.SetHooks(func(call, _ string, _ store.Record) error {
		if call == "load" {
			return nil
		}
		return errBroken
	}, nil)
}

// slowPollSource is a source that polls slowly, so that other workers always get a message first and tests are
// deterministic.
type slowPollSource struct{ *fakeQueue }

func (s slowPollSource) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	for wait(ctx, 97*time.Millisecond+time.Microsecond) == nil {
		if msgs, _, _ := s.TakeVisible(limit); len(msgs) > 0 {
			return msgs, nil
		}
	}
	return nil, ctx.Err()
}

func TestUnattemptedMessageIsRequeuedDuringStoreOutage(t *testing.T) {
	onSharedQueue(t, func(t *testing.T, h *harness) {
		h.failStore()
		h.Queue.Faults.LateMessages = func() []*queue.Message {
			h.SendMany("late", 1)
			late, _, _ := h.Queue.TakeVisible(1)
			return late
		}
		h.SendMany("k", 1)
		defer h.StartWorker().Stop()
		if elapse(30 * time.Second); !h.FirstEvent("m-late0").Requeued || h.Store.CallCountFor("late0") != 0 {
			t.Errorf("got %+v, want it requeued without a call to the store", h.FirstEvent("m-late0"))
		}
	})
}

// The worker cannot detect this outage from a failed claim, because its only slot is occupied by a task that is still
// trying to write its outcome.
func TestPrefetchedMessagesAreRequeuedWhenOutcomeWritesFail(t *testing.T) {
	onSharedQueue(t, func(t *testing.T, h *harness) {
		h.Config.Workers = 1
		h.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			if elapse(10 * time.Millisecond); len(h.IDsInRunOrder()) == 50 {
				h.Store.FailAllCalls(errBroken)
			}
			return "done", nil
		}
		h.SendMany("k", 100)
		w := h.StartWorker()
		defer w.Stop()
		elapse(2 * time.Minute)
		if kept, nacks := w.Health().InFlight, h.Queue.CallCount("nack"); kept != 1 || nacks == 0 {
			t.Errorf("the worker has %d messages after %d nacks, want only the one that has run", kept, nacks)
		}
		h.Store.FailAllCalls(nil)
		elapse(time.Minute)
		h.WantQueueEmpty()
	})
}

// Each Retry-After delays the next first try by 15 seconds, so most of the messages are still untried when their
// handoff is due. Keeping them on a queue with a short retention period or a backlog would let other messages expire.
func TestUntriedMessagesStayLongerUnlessOthersCouldExpire(t *testing.T) {
	for c, wantNacks := range map[struct{ retention, age time.Duration }]bool{
		{59 * time.Minute, 0}: true, {time.Hour, 0}: false, {time.Hour, 2 * time.Minute}: true,
	} {
		onSharedQueue(t, func(t *testing.T, h *harness) {
			h.Handle = workertest.HandlerFailingWith(dedupe.RetryAfter(errUnavailable, 2*time.Minute))
			defer h.StartWorker().Stop()
			for i := range 6 {
				m := numbered(i, 0)
				m.SentAt = time.Now().Add(-c.age)
				m.EnqueuedAt, m.Retention = m.SentAt, c.retention
				h.Queue.Send(m)
				elapse(time.Second)
			}
			elapse(45 * time.Second)
			if nacks := h.Queue.CallCount("nack"); (nacks > 0) != wantNacks {
				t.Errorf("%+v: got %d nacks, want any: %t", c, nacks, wantNacks)
			}
		})
	}
}

func reportsOutage(w *workertest.RunningWorker) bool {
	h := w.Health()
	return h.ProviderErr != nil || h.StoreErr != nil
}

func TestOutageIsReportedForAMinuteAfterLastRequeue(t *testing.T) {
	for _, fault := range []func(*harness){(*harness).failProvider, (*harness).failWrites} {
		onSharedQueue(t, func(t *testing.T, h *harness) {
			unhealthy := h.neighbor()
			unhealthy.Source = slowPollSource{h.Queue}
			fault(unhealthy)
			h.SendMany("k", 1)
			w := unhealthy.StartWorker()
			defer w.Stop()
			elapse(30 * time.Second)
			for range 180 {
				if elapse(time.Second); !reportsOutage(w) {
					t.Fatalf("the worker stopped reporting the outage after %d nacks", h.Queue.CallCount("nack"))
				}
			}
			defer h.StartWorker().Stop()
			for i := 0; i < 600 && h.Queue.UnsettledCount() > 0; i++ {
				elapse(time.Second)
			}
			if elapse(58 * time.Second); !reportsOutage(w) {
				t.Error("the outage was cleared less than a minute after the last message left")
			}
			if elapse(8 * time.Second); reportsOutage(w) {
				t.Error("the outage is still reported over a minute after the last message left")
			}
		})
	}
}

func TestOutageIsReportedAfterOneFailedRedeliveryWithRetryAfter(t *testing.T) {
	onSharedQueue(t, func(t *testing.T, h *harness) {
		h.Handle = workertest.HandlerFailingWith(dedupe.RetryAfter(errUnavailable, 2*time.Minute))
		h.SendMany("k", 1)
		h.redeliver()
		w := h.StartWorker()
		defer w.Stop()
		if elapse(30 * time.Second); !reportsOutage(w) {
			t.Error("the worker reports no outage, so the alert would have a gap")
		}
	})
}

func TestRequeuedMessageLeavesNoTimerRunningAfterShutdown(t *testing.T) {
	onSharedQueue(t, func(t *testing.T, h *harness) {
		h.failStore()
		h.SendMany("k", 1)
		w := h.StartWorker()
		elapse(30 * time.Second)
		if took := w.Stop(); took > time.Second || !h.FirstEvent("m-k0").Requeued {
			t.Errorf("shutdown took %v after %+v, want it not to wait for a requeued message",
				took, h.FirstEvent("m-k0"))
		}
		synctest.Wait() // The timer fired just as the worker stopped, so let that tick finish.
		before := worker.Events.Load()
		if elapse(5 * time.Minute); worker.Events.Load() != before {
			t.Error("the monitor ran after shutdown")
		}
	})
}

func TestMessageRedeliveredBeforeNackReturnsIsNotNackedAgain(t *testing.T) {
	for name, msgs := range map[string][]queue.Message{
		"standard": grouped("", "a"), "FIFO": grouped("g", "a"), "FIFO with followers": grouped("g", "a", "b", "c"),
	} {
		t.Run(name, func(t *testing.T) {
			onSharedQueue(t, func(t *testing.T, h *harness) {
				h.Queue.Faults.NackLatency = 100 * time.Millisecond
				o := h.StartProviderOutage(5 * time.Minute)
				h.Queue.Send(msgs...)
				defer h.StartWorker().Stop()
				o.WantRecovery(len(msgs), 150)
				h.wantNacksOnlyForHandoffs()
				if nacks := h.Queue.CallCount("nack"); nacks == 0 || !slices.IsSorted(o.Paid) {
					t.Errorf("paid %q after %d nacks, want the order preserved across requeues", o.Paid, nacks)
				}
			})
		})
	}
}
