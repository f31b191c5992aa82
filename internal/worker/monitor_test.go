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
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// Visibility 30 s, handlers of ten minutes: nothing is delivered twice, neither what runs nor what waits.
func TestVisibilityIsKeptWhileMessagesRunAndWait(t *testing.T) {
	onExclusiveQueue(t, func(t *testing.T, r *rig) {
		r.Config.Workers = 2
		r.Handle = workertest.Blocks(10 * time.Minute)
		r.SendMany("k", 6)
		w := r.Start()
		elapse(9 * time.Minute)
		if h := w.Health(); h.Held != 6 || h.Running != 2 {
			t.Errorf("health %+v, want 6 held and 2 running", h)
		}
		if got := r.Queue.Count("extend"); got < 6*9*60/30 || got > 6*9*60/10 {
			t.Errorf("%d extensions in 9 minutes for 6 messages, want one each every ten seconds", got)
		}
		elapse(25 * time.Minute)
		w.Stop()
		r.WantEmpty()
		for i := range 6 {
			r.WantRuns(fmt.Sprint("k", i), 1)
			if n := len(r.Queue.Entry(fmt.Sprint("m-k", i)).Receives); n != 1 {
				t.Errorf("k%d was received %d times, want once", i, n)
			}
		}
		extends := r.Queue.Count("extend")
		elapse(time.Hour)
		if n := r.Queue.Count("extend"); n != extends {
			t.Errorf("%d extensions after all was done", n-extends)
		}
	})
}

// Two calls in a row may fail, one may hang, and all may be slow, without a second delivery.
func TestVisibilitySurvivesFailedExtensions(t *testing.T) {
	calls := 0
	for name, faults := range map[string]workertest.QueueFaults{
		"OPS04 errors": {Extend: func(*queue.Message) error {
			if calls++; calls%3 != 0 {
				return errBroken
			}
			return nil
		}},
		"slow":    {ExtendTime: 9 * time.Second},
		"hanging": {ExtendHangs: func() bool { calls++; return calls%2 == 1 }},
	} {
		t.Run(name, func(t *testing.T) {
			calls = 0
			inBubble(t, func(t *testing.T, r *rig) {
				r.Queue.Faults = faults
				r.Handle = workertest.Takes(10 * time.Minute)
				r.Queue.Send(message("k", `{"amount":1}`))
				w := r.Start()
				elapse(11 * time.Minute)
				if h := w.Health(); name != "slow" && h.ExtendFailures == 0 {
					t.Error("health counts no failed extension")
				}
				w.Stop()
				r.WantRuns("k", 1)
				r.WantEmpty()
				if n := len(r.Queue.Entry("m-k").Receives); n != 1 {
					t.Errorf("received %d times, want once", n)
				}
			})
		})
	}
}

// reason is why a context ended, told from one goroutine to another.
type reason struct {
	mu  sync.Mutex
	err error
}

func (r *reason) set(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = err
}

func (r *reason) get() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// losing is a handler that runs until its context ends, and then tells why.
func losing(cause *reason) func(context.Context, *dedupe.Operation, order) (string, error) {
	return func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
		<-ctx.Done()
		cause.set(context.Cause(ctx))
		return "", cause.get()
	}
}

func TestHandlerIsCancelledWhenItsMessageIsNoLongerHeld(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var cause reason
		r.Handle = losing(&cause)
		r.Queue.Faults.Extend = func(*queue.Message) error { return queue.ErrNotHeld }
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.Start()
		elapse(15 * time.Second)
		if !errors.Is(cause.get(), queue.ErrNotHeld) {
			t.Errorf("the handler's context ended with %v, want ErrNotHeld", cause.get())
		}
		if e := r.First("m-k"); e.Disposition != queue.Abandoned || !errors.Is(e.Err, queue.ErrNotHeld) || !e.Ran {
			t.Errorf("told %+v, want it left alone", e)
		}
		if n := r.Queue.Count("ack") + r.Queue.Count("nack") + r.Queue.Count("dead-letter"); n != 0 {
			t.Errorf("%d calls for a message that is no longer held, want none", n)
		}
		w.Stop()
	})
}

func TestHandlerIsCancelledWhenItsMessageIsRevoked(t *testing.T) {
	for _, extends := range []bool{true, false} {
		t.Run(fmt.Sprint("extender ", extends), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				revoked := make(chan struct{})
				src := workertest.Revoking{Queue: r.Queue, Revoked: revoked}
				r.Source = src
				if !extends {
					r.Source = workertest.Bare{Source: src}
				}
				r.Config.Workers = 1
				var cause reason
				r.Handle = losing(&cause)
				r.Queue.Send(message("a", `{"amount":1}`), message("b", `{"amount":1}`))
				w := r.Start()
				elapse(15 * time.Second)
				close(revoked)
				elapse(time.Millisecond)
				if !errors.Is(cause.get(), queue.ErrNotHeld) {
					t.Errorf("the handler's context ended with %v, want ErrNotHeld", cause.get())
				}
				for _, id := range []string{"m-a", "m-b"} {
					if e := r.First(id); e.Disposition != queue.Abandoned || !errors.Is(e.Err, queue.ErrNotHeld) {
						t.Errorf("told %+v, want it left alone", e)
					}
				}
				if n := len(r.Order()); n != 1 {
					t.Errorf("%d handlers were started, want not the one that waited", n)
				}
				if n := r.Queue.Count("ack") + r.Queue.Count("nack"); n != 0 {
					t.Errorf("%d calls for messages that were revoked, want none", n)
				}
				w.Stop()
			})
		})
	}
}

func TestMessageThatWasRevokedBeforeItStartedIsNotStarted(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		revoked := make(chan struct{})
		close(revoked)
		r.Source = workertest.Bare{Source: workertest.Revoking{Queue: r.Queue, Revoked: revoked}}
		r.SendMany("k", 100)
		r.Work(time.Second)
		if ids := r.Order(); len(ids) != 0 {
			t.Errorf("ran %q, want nothing", ids)
		}
		if n := r.Store.Asked(); n != 0 {
			t.Errorf("%d calls to the store, want none", n)
		}
	})
}

// What completed is acked even if the message was lost meanwhile: a late ack does no harm and saves a delivery.
func TestCompletedIsAckedAlthoughTheMessageWasLost(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		revoked := make(chan struct{})
		r.Source = workertest.Revoking{Queue: r.Queue, Revoked: revoked}
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			close(revoked)
			elapse(time.Second)
			return "done", nil
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(5 * time.Second)
		if e := r.First("m-k"); e.Disposition != queue.Acked {
			t.Errorf("told %+v, want it acked", e)
		}
		r.WantState("k", store.StateCompleted)
	})
}

// The record was taken over: the handler ends with ErrLeaseLost, and the message is neither acked nor nacked.
func TestHandlerIsCancelledWhenItsLeaseIsLost(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var cause reason
		r.Handle = losing(&cause)
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.Start()
		elapse(time.Second)
		rec := r.Store.Record(keyOf("k"))
		rec.Lease.Owner, rec.Revision = "another", "r9"
		r.Store.Put(rec)
		elapse(21 * time.Second)
		if !errors.Is(cause.get(), dedupe.ErrLeaseLost) {
			t.Errorf("the handler's context ended with %v, want ErrLeaseLost", cause.get())
		}
		if e := r.First("m-k"); e.Disposition != queue.Abandoned || !errors.Is(e.Err, dedupe.ErrLeaseLost) {
			t.Errorf("told %+v, want it left alone with the cause", e)
		}
		if n := r.Queue.Count("ack") + r.Queue.Count("nack"); n != 0 {
			t.Errorf("%d calls for the message, want none", n)
		}
		if got := r.Store.Record(keyOf("k")); got.Lease.Owner != "another" {
			t.Errorf("the successor's record was written: %+v", got)
		}
		w.Stop()
	})
}

func TestNackWaitsForAnExtensionUnderWay(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Queue.Faults.ExtendTime, r.Queue.Faults.NackTakes = 5*time.Second, 4*time.Second
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			elapse(12 * time.Second) // the extension of second 10 is under way
			if r.Ran("k") == 1 {
				return "", dedupe.RetryAfter(errPlain, 5*time.Second)
			}
			return "done", nil
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(time.Minute)
		e := r.Queue.Entry("m-k")
		if len(e.Receives) != 2 || e.Receives[1].Sub(e.Receives[0]) > 18*time.Second {
			t.Errorf("received at %v, want the second five seconds after the nack: no extension may follow it",
				e.Receives)
		}
	})
}

// If the source can no longer hide a message, a running handler goes on. A waiting message is left to another worker.
func TestHoldThatIsOver(t *testing.T) {
	onExclusiveQueue(t, func(t *testing.T, r *rig) {
		r.Config.Workers = 1
		r.Queue.Faults.Extend = func(*queue.Message) error { return fmt.Errorf("the queue: %w", queue.ErrHandedOver) }
		r.Handle = workertest.Takes(25 * time.Second)
		r.Queue.Send(message("runs", `{"amount":1}`))
		w := r.Start()
		elapse(time.Millisecond)
		r.Queue.Send(message("waits", `{"amount":1}`))
		elapse(20 * time.Second) // the keepers' first calls were after ten
		e := r.First("m-waits")
		if e.Disposition != queue.Abandoned || e.Ran ||
			!errors.Is(e.Err, queue.ErrNotHeld) || !errors.Is(e.Err, queue.ErrHandedOver) {
			t.Errorf("told %+v, want it left, and why", e)
		}
		elapse(6 * time.Second)
		if e := r.First("m-runs"); e.Disposition != queue.Acked || e.Err != nil {
			t.Errorf("told %+v, want it run to its end and acked", e)
		}
		if n := w.Health().ExtendFailures; n != 0 {
			t.Errorf("%d failed extensions are told, want none", n)
		}
		w.Stop()
	})
}

// The hold ends while the claim is on its way: the handler is not started on it, and nothing is unknown.
func TestHoldThatEndsDuringTheClaim(t *testing.T) {
	for _, e := range []error{queue.ErrHandedOver, queue.ErrNotHeld} {
		t.Run(e.Error(), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.Config.Recovery = dedupe.AtMostOnce()
				r.Store.Takes = 12 * time.Second
				r.Queue.Faults.Extend = func(*queue.Message) error { return fmt.Errorf("the queue: %w", e) }
				r.Queue.Send(message("k", `{"amount":1}`))
				w := r.Start()
				elapse(5 * time.Second)
				r.Store.Mu.Lock()
				r.Store.Takes = 0 // of the calls after the claim
				r.Store.Mu.Unlock()
				elapse(15 * time.Second)
				r.WantRuns("k", 0)
				r.WantState("k", store.StateRetryable)
				w.Stop()
			})
		})
	}
}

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
	onExclusiveQueue(t, func(t *testing.T, r *rig) {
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
		if rec.State != store.StateRetryable || rec.Retry.Attempt != 0 || rec.Attention.Reasons != 0 {
			t.Errorf("the record is %v after attempt %d, troubled %d; want retryable with no attempt counted",
				rec.State, rec.Retry.Attempt, rec.Attention.Reasons)
		}
		if n := int(src.left.Load()); n < 7 {
			t.Errorf("the source heard of %d messages left alone, want all", n)
		}
	})
}
