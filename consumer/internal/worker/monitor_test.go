package worker_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// With a 30-second visibility timeout and handlers that take ten minutes, neither running nor waiting messages are
// redelivered.
func TestVisibilityIsExtendedForRunningAndWaitingMessages(t *testing.T) {
	onExclusiveQueue(t, func(t *testing.T, r *harness) {
		r.Config.Workers = 2
		r.Handle = workertest.HandlerHangingFor(10 * time.Minute)
		r.SendMany("k", 6)
		w := r.StartWorker()
		elapse(9 * time.Minute)
		if h := w.Health(); h.InFlight != 6 || h.Running != 2 {
			t.Errorf("health %+v, want 6 in flight and 2 running", h)
		}
		if got := r.Queue.CallCount("extend"); got < 6*9*60/30 || got > 6*9*60/10 {
			t.Errorf("%d extensions in 9 minutes for 6 messages, want one per message every ten seconds", got)
		}
		elapse(25 * time.Minute)
		w.Stop()
		r.WantQueueEmpty()
		for i := range 6 {
			r.WantRuns(fmt.Sprint("k", i), 1)
			if n := len(r.Queue.EntryByID(fmt.Sprint("m-k", i)).ReceiveTimes); n != 1 {
				t.Errorf("k%d was received %d times, want once", i, n)
			}
		}
		extends := r.Queue.CallCount("extend")
		elapse(time.Hour)
		if n := r.Queue.CallCount("extend"); n != extends {
			t.Errorf("%d extensions after all messages were settled, want none", n-extends)
		}
	})
}

// A message is not redelivered if two consecutive visibility extensions fail, if one hangs, or if all are slow.
func TestOccasionalExtensionFailuresDoNotCauseRedelivery(t *testing.T) {
	calls := 0
	for name, faults := range map[string]workertest.QueueFaultHooks{
		"errors": {Extend: func(*queue.Message) error {
			if calls++; calls%3 != 0 {
				return errBroken
			}
			return nil
		}},
		"slow":    {ExtendLatency: 9 * time.Second},
		"hanging": {ExtendHangs: func() bool { calls++; return calls%2 == 1 }},
	} {
		t.Run(name, func(t *testing.T) {
			calls = 0
			inBubble(t, func(t *testing.T, r *harness) {
				r.Queue.Faults = faults
				r.Handle = workertest.SlowHandler(10 * time.Minute)
				r.Queue.Send(message("k", `{"amount":1}`))
				w := r.StartWorker()
				elapse(11 * time.Minute)
				if h := w.Health(); name != "slow" && h.ExtendFailures == 0 {
					t.Error("ExtendFailures is 0, want at least 1")
				}
				w.Stop()
				r.WantRuns("k", 1)
				r.WantQueueEmpty()
				if n := len(r.Queue.EntryByID("m-k").ReceiveTimes); n != 1 {
					t.Errorf("received %d times, want once", n)
				}
			})
		})
	}
}

// cancelCause holds a context's cancellation cause. It is safe for concurrent use.
type cancelCause struct {
	mu  sync.Mutex
	err error
}

func (r *cancelCause) set(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = err
}

func (r *cancelCause) get() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// waitForCancel returns a handler that blocks until its context is done and then records the cancellation cause.
func waitForCancel(cause *cancelCause) func(context.Context, *dedupe.Operation, order) (string, error) {
	return func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
		<-ctx.Done()
		cause.set(context.Cause(ctx))
		return "", cause.get()
	}
}

func TestHandlerIsCanceledWhenItsMessageIsLost(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		var cause cancelCause
		h.Handle = waitForCancel(&cause)
		h.Queue.Faults.Extend = func(*queue.Message) error { return queue.ErrNotHeld }
		h.Queue.Send(message("k", `{"amount":1}`))
		w := h.StartWorker()
		elapse(15 * time.Second)
		if !errors.Is(cause.get(), queue.ErrNotHeld) {
			t.Errorf("the handler's context was canceled with %v, want ErrNotHeld", cause.get())
		}
		if e := h.FirstEvent("m-k"); e.Disposition != queue.Abandoned || !errors.Is(e.Err, queue.ErrNotHeld) || !e.Ran {
			t.Errorf("got %+v, want it abandoned", e)
		}
		if n := h.Queue.CallCount("ack") + h.Queue.CallCount("nack") + h.Queue.CallCount("dead-letter"); n != 0 {
			t.Errorf("%d calls for a message that was lost, want none", n)
		}
		w.Stop()
	})
}

func TestHandlerIsCanceledWhenItsMessageIsRevoked(t *testing.T) {
	for _, extends := range []bool{true, false} {
		t.Run(fmt.Sprint("extender ", extends), func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				revoked := make(chan struct{})
				src := workertest.RevokingSource{Queue: h.Queue, Revoked: revoked}
				h.Source = src
				if !extends {
					h.Source = workertest.MinimalSource{Source: src}
				}
				h.Config.Workers = 1
				var cause cancelCause
				h.Handle = waitForCancel(&cause)
				h.Queue.Send(message("a", `{"amount":1}`), message("b", `{"amount":1}`))
				w := h.StartWorker()
				elapse(15 * time.Second)
				close(revoked)
				elapse(time.Millisecond)
				if !errors.Is(cause.get(), queue.ErrNotHeld) {
					t.Errorf("the handler's context was canceled with %v, want ErrNotHeld", cause.get())
				}
				for _, id := range []string{"m-a", "m-b"} {
					if e := h.FirstEvent(id); e.Disposition != queue.Abandoned || !errors.Is(e.Err, queue.ErrNotHeld) {
						t.Errorf("got %+v, want it abandoned", e)
					}
				}
				if n := len(h.IDsInRunOrder()); n != 1 {
					t.Errorf("%d handlers were started, want 1 because the waiting message must not start", n)
				}
				if n := h.Queue.CallCount("ack") + h.Queue.CallCount("nack"); n != 0 {
					t.Errorf("%d calls for messages that were revoked, want none", n)
				}
				w.Stop()
			})
		})
	}
}

func TestAlreadyRevokedMessageIsNotStarted(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		revoked := make(chan struct{})
		close(revoked)
		h.Source = workertest.MinimalSource{Source: workertest.RevokingSource{Queue: h.Queue, Revoked: revoked}}
		h.SendMany("k", 100)
		h.RunWorkerFor(time.Second)
		if ids := h.IDsInRunOrder(); len(ids) != 0 {
			t.Errorf("ran %q, want nothing", ids)
		}
		if n := h.Store.TotalCalls(); n != 0 {
			t.Errorf("%d calls to the store, want none", n)
		}
	})
}

// A completed message is acked even if it was revoked in the meantime, because a late ack is harmless and can avoid a
// redelivery.
func TestCompletedMessageIsAckedEvenIfRevoked(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		revoked := make(chan struct{})
		h.Source = workertest.RevokingSource{Queue: h.Queue, Revoked: revoked}
		h.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			close(revoked)
			elapse(time.Second)
			return "done", nil
		}
		h.Queue.Send(message("k", `{"amount":1}`))
		h.RunWorkerFor(5 * time.Second)
		if e := h.FirstEvent("m-k"); e.Disposition != queue.Acked {
			t.Errorf("got %+v, want it acked", e)
		}
		h.WantState("k", store.StateCompleted)
	})
}

// If another worker takes over the record, the handler is canceled with ErrLeaseLost and the message is neither acked
// nor nacked.
func TestHandlerIsCanceledWhenItsLeaseIsLost(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		var cause cancelCause
		h.Handle = waitForCancel(&cause)
		h.Queue.Send(message("k", `{"amount":1}`))
		w := h.StartWorker()
		elapse(time.Second)
		rec := h.Store.PeekRecord(keyOf("k"))
		rec.Lease.Owner, rec.Revision = "another", "r9"
		h.Store.Put(rec)
		elapse(21 * time.Second)
		if !errors.Is(cause.get(), dedupe.ErrLeaseLost) {
			t.Errorf("the handler's context was canceled with %v, want ErrLeaseLost", cause.get())
		}
		if e := h.FirstEvent("m-k"); e.Disposition != queue.Abandoned || !errors.Is(e.Err, dedupe.ErrLeaseLost) {
			t.Errorf("got %+v, want it abandoned with the cause", e)
		}
		if n := h.Queue.CallCount("ack") + h.Queue.CallCount("nack"); n != 0 {
			t.Errorf("%d calls for the message, want none", n)
		}
		if got := h.Store.PeekRecord(keyOf("k")); got.Lease.Owner != "another" {
			t.Errorf("the new owner's record was overwritten: %+v", got)
		}
		w.Stop()
	})
}

func TestNackWaitsForInFlightExtension(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Queue.Faults.ExtendLatency, h.Queue.Faults.NackLatency = 5*time.Second, 4*time.Second
		h.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			elapse(12 * time.Second) // The extension that started at 10s is still in flight.
			if h.RunCount("k") == 1 {
				return "", dedupe.RetryAfter(errPlain, 5*time.Second)
			}
			return "done", nil
		}
		h.Queue.Send(message("k", `{"amount":1}`))
		h.RunWorkerFor(time.Minute)
		e := h.Queue.EntryByID("m-k")
		if len(e.ReceiveTimes) != 2 || e.ReceiveTimes[1].Sub(e.ReceiveTimes[0]) > 18*time.Second {
			t.Errorf("received at %v, want a redelivery 5s after the nack; an extension must not override the delay",
				e.ReceiveTimes)
		}
	})
}

// If the source can no longer extend visibility, a running handler continues, but a waiting message is abandoned to
// another worker.
func TestErrCannotExtendAbandonsOnlyWaitingMessages(t *testing.T) {
	onExclusiveQueue(t, func(t *testing.T, h *harness) {
		h.Config.Workers = 1
		h.Queue.Faults.Extend = func(*queue.Message) error { return fmt.Errorf("the queue: %w", queue.ErrCannotExtend) }
		h.Handle = workertest.SlowHandler(25 * time.Second)
		h.Queue.Send(message("runs", `{"amount":1}`))
		w := h.StartWorker()
		elapse(time.Millisecond)
		h.Queue.Send(message("waits", `{"amount":1}`))
		elapse(20 * time.Second) // The first extensions are attempted after 10 seconds.
		e := h.FirstEvent("m-waits")
		if e.Disposition != queue.Abandoned || e.Ran ||
			!errors.Is(e.Err, queue.ErrNotHeld) || !errors.Is(e.Err, queue.ErrCannotExtend) {
			t.Errorf("got %+v, want it abandoned with ErrNotHeld and ErrCannotExtend", e)
		}
		elapse(6 * time.Second)
		if e := h.FirstEvent("m-runs"); e.Disposition != queue.Acked || e.Err != nil {
			t.Errorf("got %+v, want it run to completion and acked", e)
		}
		if n := w.Health().ExtendFailures; n != 0 {
			t.Errorf("%d failed extensions were reported, want none", n)
		}
		w.Stop()
	})
}

// If the worker loses a message while its claim is in flight, the handler does not start, and the record becomes
// retryable rather than unknown.
func TestHandlerDoesNotStartIfMessageIsLostDuringClaim(t *testing.T) {
	for _, e := range []error{queue.ErrCannotExtend, queue.ErrNotHeld} {
		t.Run(e.Error(), func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				h.Config.Recovery = dedupe.AtMostOnce()
				h.Store.Latency = 12 * time.Second
				h.Queue.Faults.Extend = func(*queue.Message) error { return fmt.Errorf("the queue: %w", e) }
				h.Queue.Send(message("k", `{"amount":1}`))
				w := h.StartWorker()
				elapse(5 * time.Second)
				h.Store.Mu.Lock()
				h.Store.Latency = 0 // This affects only the calls after the claim.
				h.Store.Mu.Unlock()
				elapse(15 * time.Second)
				h.WantRuns("k", 0)
				h.WantState("k", store.StateRetryable)
				w.Stop()
			})
		})
	}
}

func TestHandlerDoesNotStartAfterVisibilityTimeoutExpires(t *testing.T) {
	for name, delay := range map[string]func(h *harness){
		"slow claim": func(h *harness) { h.Store.Latency = 35 * time.Second },
		"store outage": func(h *harness) {
			h.Store.FailAllCalls(errPlain)
			time.AfterFunc(35*time.Second, func() { h.Store.FailAllCalls(nil) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				h.Queue.Faults.Extend = func(m *queue.Message) error {
					if m.ReceiveCount == 1 {
						return errPlain
					}
					return nil
				}
				h.Config.Dedupe.Lease = 5 * time.Minute
				delay(h)
				h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
					if consumer.MessageFromContext(ctx).ReceiveCount == 1 {
						t.Error("the handler ran on the expired delivery")
					}
					return "done", nil
				}
				h.Queue.Send(message("k", `{"amount":1}`))
				h.RunWorkerFor(20 * time.Minute)
				h.WantRuns("k", 1)
				h.WantQueueEmpty()
			})
		})
	}
}

// reassigningSource is a source that marks each message as reassigned one second after delivering it.
type reassigningSource struct{ *fakeQueue }

func (d reassigningSource) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	ms, err := d.fakeQueue.Receive(ctx, limit)
	for _, m := range ms {
		gone := make(chan struct{})
		m.Reassigned = gone
		time.AfterFunc(time.Second, func() { close(gone) })
	}
	return ms, err
}

// When a message is reassigned to another worker, its handler continues if it is already running, but is not started
// otherwise.
func TestReassignmentAbandonsOnlyWaitingMessages(t *testing.T) {
	onExclusiveQueue(t, func(t *testing.T, h *harness) {
		h.Config.Workers = 1
		h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			return "", wait(ctx, 5*time.Second)
		}
		h.Source = reassigningSource{h.Queue}
		h.Queue.Send(message("runs", `{"amount":1}`), message("waits", `{"amount":1}`))
		w := h.StartWorker()
		elapse(10 * time.Second)
		w.Stop()
		runs, waits := "runs", "waits"
		if h.FirstEvent("m-runs").Disposition == queue.Abandoned {
			runs, waits = waits, runs // Either message may start first.
		}
		if e := h.FirstEvent("m-" + runs); e.Disposition != queue.Acked || !e.Ran {
			t.Errorf("got %+v for the running message, want it acked", e)
		}
		if e := h.FirstEvent("m-" + waits); e.Disposition != queue.Abandoned || e.Ran || e.Duration > 2*time.Second {
			t.Errorf("got %+v for the waiting message, want it abandoned after a second", e)
		}
	})
}

// rebalancingSource is a source that revokes each message one second after delivering it, and counts abandoned
// messages.
type rebalancingSource struct {
	*fakeQueue

	abandoned atomic.Int32
}

func (r *rebalancingSource) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	ms, err := r.fakeQueue.Receive(ctx, limit)
	for _, m := range ms {
		gone := make(chan struct{})
		m.Revoked = gone
		time.AfterFunc(time.Second, func() { close(gone) })
	}
	return ms, err
}

func (r *rebalancingSource) Settle(ctx context.Context, m *queue.Message, settlement queue.Settlement) (bool, error) {
	if settlement.Disposition == queue.Abandoned {
		r.abandoned.Add(1)
	}
	return r.fakeQueue.Settle(ctx, m, settlement)
}

// A handler interrupted by a rebalance has not failed, so its attempt does not count. The source is notified of each
// abandoned message.
func TestRevocationDoesNotCountAsAttempt(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			<-ctx.Done()
			return "", context.Cause(ctx)
		}
		src := &rebalancingSource{fakeQueue: h.Queue}
		h.Source = src
		h.Queue.Send(message("k", `{"amount":1}`))
		h.RunWorkerFor(10 * time.Minute)
		if n := h.RunCount("k"); n < 7 {
			t.Fatalf("%d runs, want more than the attempt limit", n)
		}
		rec := workertest.LoadRecord(t, h.NewConsumer().Dedupe(), keyOf("k"))
		if rec.State != store.StateRetryable || rec.Retry.Attempt != 0 || rec.Attention.Reasons != 0 {
			t.Errorf("the record is %v after attempt %d, attention reasons %d; want retryable with no attempt counted",
				rec.State, rec.Retry.Attempt, rec.Attention.Reasons)
		}
		if n := int(src.abandoned.Load()); n < 7 {
			t.Errorf("the source was notified of %d abandoned messages, want at least 7", n)
		}
	})
}
