package worker_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer/ratelimit"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// lateSource is a source that simulates a slow connection by delaying the first batch that starts with the given
// message ID.
type lateSource struct {
	*fakeQueue

	id      string
	after   time.Duration
	delayed atomic.Bool
}

func (l *lateSource) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	msgs, err := l.fakeQueue.Receive(ctx, limit)
	if len(msgs) > 0 && msgs[0].ID == l.id && !l.delayed.Swap(true) {
		elapse(l.after)
	}
	return msgs, err
}

// failsOnce returns a handler whose first run for id fails after the duration takes, with again as its retry delay. All
// other runs succeed.
func (h *harness) failsOnce(
	id string, takes, again time.Duration,
) func(context.Context, *dedupe.Operation, order) (string, error) {
	return func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
		if op.Key().ID == id && h.RunCount(id) == 1 {
			elapse(takes)
			return "", dedupe.RetryAfter(errPlain, again)
		}
		return "done", nil
	}
}

// The head fails while the source is already delivering the next message. That message must wait for the head's retry,
// even though the worker has no other message from the group when it arrives.
func TestMessageInTransitDoesNotOvertakeFailedHead(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Queue.NoGroupBlocking = true
		h.Source = &lateSource{fakeQueue: h.Queue, id: "m-b", after: time.Second}
		h.Handle = h.failsOnce("a", 500*time.Millisecond, 10*time.Second)
		h.Queue.Send(grouped("g", "a")...)
		w := h.StartWorker()
		elapse(100 * time.Millisecond)
		h.Queue.Send(grouped("g", "b", "c")...)
		elapse(time.Minute)
		w.Stop()
		if got := h.IDsInRunOrder(); !slices.Equal(got, []string{"a", "a", "b", "c"}) {
			t.Errorf("ran %q, want the head retried first", got)
		}
		for _, id := range []string{"m-b", "m-c"} {
			if got := h.Queue.EntryByID(id).NackDelays; len(got) != 1 || got[0] < 9*time.Second {
				t.Errorf("%s was nacked with delays %v, want one nack with the head's remaining delay", id, got)
			}
		}
		h.WantQueueEmpty()
	})
}

// A message is nacked because it arrived ahead of its group's head, and the nack takes longer than the head's retry
// delay. Later messages must still wait for the nacked message.
func TestMessageNackedForArrivingEarlyIsNotOvertaken(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Queue.NoGroupBlocking = true
		h.Source = &lateSource{fakeQueue: h.Queue, id: "m-b", after: time.Second}
		h.Queue.Faults.Nack = func(m *queue.Message) error {
			if m.ID == "m-b" {
				elapse(20 * time.Second)
			}
			return nil
		}
		h.Handle = h.failsOnce("a", 500*time.Millisecond, 10*time.Second)
		h.Queue.Send(grouped("g", "a")...)
		w := h.StartWorker()
		elapse(100 * time.Millisecond)
		h.Queue.Send(grouped("g", "b")...)
		elapse(15 * time.Second)
		h.Queue.Send(grouped("g", "c")...)
		elapse(time.Minute)
		w.Stop()
		if got := h.IDsInRunOrder(); !slices.Equal(got, []string{"a", "a", "b", "c"}) {
			t.Errorf("ran %q, want all in order", got)
		}
		h.WantQueueEmpty()
	})
}

// Receive may block for hours, so a call that began before the head was nacked did not necessarily fetch its messages
// before the nack. If workers assumed that it did, each one that once had the head would nack those messages and raise
// their receive counts.
func TestSuccessorIsNotNackedIfHeadCompletedElsewhere(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "a" {
				return "", dedupe.RetryAfter(errPlain, time.Second)
			}
			return "done", nil
		}
		h.Queue.Send(grouped("g", "a")...)
		w := h.StartWorker()
		elapse(100 * time.Millisecond)
		h.Queue.Mu.Lock()
		h.Queue.RemoveLocked(h.Queue.Entries[0])
		h.Queue.Mu.Unlock()
		elapse(time.Minute)
		h.Queue.Send(grouped("g", "b")...)
		elapse(time.Second)
		w.Stop()
		h.WantRuns("b", 1)
		if n := len(h.Queue.EntryByID("m-b").ReceiveTimes); n != 1 {
			t.Errorf("b was received %d times, want once", n)
		}
	})
}

// A running head's visibility timeout expires, so the same worker receives it and its successors again. The head stays
// first after they have all been nacked and redelivered.
func TestHeadRedeliveredWhileRunningStaysFirst(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Queue.Faults.Extend = func(m *queue.Message) error {
			if m.ID == "m-a" {
				return errBroken
			}
			return nil
		}
		h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID != "a" || h.RunCount("a") == 3 {
				return "done", nil
			}
			if h.RunCount("a") == 1 {
				elapse(100 * time.Second)
			}
			return "", dedupe.RetryAfter(errPlain, time.Second)
		}
		h.Queue.Send(grouped("g", "a", "b", "c")...)
		h.RunWorkerFor(time.Hour)
		if got := h.IDsInRunOrder(); !slices.Equal(got, []string{"a", "a", "a", "b", "c"}) {
			t.Errorf("ran %q, want the order preserved", got)
		}
		h.WantQueueEmpty()
	})
}

// If a nack fails, the message returns after its visibility timeout. Its successors must not run earlier.
func TestGroupWaitsForAMessageWhoseNackFailed(t *testing.T) {
	for failing, next := range map[string]string{"m-a": "m-b", "m-b": "m-c"} {
		inBubble(t, func(t *testing.T, h *harness) {
			h.Queue.NoGroupBlocking = true // The source does not enforce the order itself.
			h.Queue.Faults.Nack = func(m *queue.Message) error {
				if m.ID == failing {
					return errBroken
				}
				return nil
			}
			h.Handle = h.failsOnce("a", 0, time.Second)
			h.Queue.Send(grouped("g", "a", "b", "c")...)
			h.RunWorkerFor(5 * time.Minute)
			if got := h.IDsInRunOrder(); !slices.Equal(got, []string{"a", "a", "b", "c"}) {
				t.Errorf("ran %q, want the head twice, then the others in order", got)
			}
			if got := h.Queue.EntryByID(next).NackDelays; len(got) == 0 || got[0] < 30*time.Second {
				t.Errorf("%s was nacked with delays %v, want at least the 30s visibility timeout", next, got)
			}
			h.WantQueueEmpty()
		})
	}
}

// A message joins its lane after the head was nacked, while the successors are still being nacked.
func TestNewMessageDoesNotOvertakeGroupBeingNacked(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Queue.NoGroupBlocking = true
		h.Queue.Faults.NackLatency = 2 * time.Second
		h.Handle = h.failsOnce("a", 0, 10*time.Second)
		h.Queue.Send(grouped("g", "a", "b")...)
		w := h.StartWorker()
		elapse(3 * time.Second)
		h.Queue.Send(grouped("g", "c")...)
		elapse(time.Minute)
		w.Stop()
		if got := h.IDsInRunOrder(); !slices.Equal(got, []string{"a", "a", "b", "c"}) {
			t.Errorf("ran %q, want the head retried first", got)
		}
		h.WantQueueEmpty()
	})
}

// A store outage does not count as the head's running time, so it does not lengthen the successors' delay.
func TestStoreOutageDoesNotCountAsHeadRunningTime(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Handle = workertest.HandlerHangingFor(5 * time.Second)
		h.Store.FailAllCalls(errBroken)
		h.Queue.NoGroupBlocking = true
		h.Queue.Send(grouped("g", "a", "b")...)
		w := h.StartWorker()
		elapse(10 * time.Minute)
		h.Store.FailAllCalls(nil)
		for h.RunCount("a") == 0 {
			elapse(time.Second)
		}
		h.Queue.Send(grouped("g", "c")...) // A new message makes the worker reevaluate the lane.
		elapse(20 * time.Second)
		w.Stop()
		if got := h.IDsInRunOrder(); !slices.Equal(got, []string{"a", "b", "c"}) {
			t.Errorf("ran %q, want all within 20s", got)
		}
		h.wantNacksOnlyForHandoffs()
		h.WantQueueEmpty()
	})
}

func TestDeadLetterUnknownInGroupAppliesOnlyToGroupedMessages(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Recovery, h.Config.DeadLetterUnknownInGroup = dedupe.AtMostOnce(), true
		h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if strings.HasPrefix(op.Key().ID, "bad") {
				return "", errPlain
			}
			return "done", nil
		}
		h.Queue.Send(message("bad-alone", `{"amount":1}`))
		h.Queue.Send(grouped("g", "bad-head", "next")...)
		w := h.StartWorker()
		elapse(time.Second)
		w.Stop()
		if e := h.FirstEvent("m-bad-alone"); e.Disposition != queue.Nacked {
			t.Errorf("got %+v, want the message without a group to be nacked", e)
		}
		d := h.WantDeadLetter("m-bad-head", deadletter.OutcomeUnknown)
		if !strings.Contains(d.Detail, "ask the provider") || d.Identity == "" || d.Attempts != 1 {
			t.Errorf("dead letter %+v, want it to include instructions, the key and the attempt count", d.Settlement)
		}
		rec := h.Store.PeekRecord(keyOf("bad-head"))
		if rec.State != store.StateUnknown ||
			rec.Attention.Reasons&store.AttentionUnknown == 0 || rec.Attention.At.IsZero() {
			t.Errorf("record %+v, want it unknown and marked as needing attention", rec)
		}
		h.WantRuns("next", 1)
	})
}

// slowQueue is a queue that adds random latency to receives and nacks.
type slowQueue struct {
	*fakeQueue

	rng *workertest.SeededRand
}

func (s *slowQueue) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	msgs, err := s.fakeQueue.Receive(ctx, limit)
	elapse(s.rng.DurationBelow(20 * time.Millisecond))
	return msgs, err
}

func (s *slowQueue) Settle(ctx context.Context, m *queue.Message, settlement queue.Settlement) (bool, error) {
	if settlement.Disposition == queue.Nacked {
		elapse(s.rng.DurationBelow(30 * time.Millisecond))
		defer func() { elapse(s.rng.DurationBelow(30 * time.Millisecond)) }()
	}
	return s.fakeQueue.Settle(ctx, m, settlement)
}

// Slow calls, pauses and failing heads neither reorder a group nor cause endless nacks. An eager source breaks the
// contract by delivering past a delayed message, so it is tested without failures.
func TestGroupOrderIsPreservedUnderRandomDelaysAndFailures(t *testing.T) {
	for seed := range basetest.Seeds(t, basetest.SeedCount(40, 200)) {
		eager := seed%2 == 0
		t.Run(fmt.Sprintf("eager %v seed %d", eager, seed), func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				d := workertest.NewSeededRand(seed)
				h.Queue.NoGroupBlocking, h.Source, h.Config.Workers = eager, &slowQueue{h.Queue, d}, 1+int(seed%5)
				h.Config.Dedupe.MaxAttempts = 1000 // Among 6,000 messages, some will fail five times in a row.
				h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
					err := wait(ctx, d.DurationBelow(5*time.Millisecond))
					if !eager && d.Chance(0.1) {
						err = dedupe.RetryAfter(errPlain, d.DurationBelow(50*time.Millisecond))
					}
					return "done", err
				}
				w := h.StartWorker()
				var want [3][]string
				for i := range 60 {
					id := fmt.Sprintf("g%d-%03d", i%3, i)
					want[i%3] = append(want[i%3], id)
					h.Queue.Send(inGroup(fmt.Sprint("g", i%3), message(id, `{"amount":1}`)))
					elapse(d.DurationBelow(3 * time.Millisecond))
					if d.Chance(0.3) {
						w.Pause()
						elapse(d.DurationBelow(10 * time.Millisecond))
						w.Resume()
					}
				}
				elapse(time.Minute)
				w.Stop()
				h.WantQueueEmpty()
				for g := range want {
					got := slices.Compact(withPrefix(h.IDsInRunOrder(), fmt.Sprint("g", g)))
					if !slices.Equal(got, want[g]) {
						t.Errorf("group %d ran %q, want %q", g, got, want[g])
					}
				}
				for _, e := range h.Queue.Entries {
					if n := len(e.ReceiveTimes); n > 15 {
						t.Errorf("%s was received %d times", e.Message.ID, n)
					}
				}
			})
		})
	}
}

// sharedQueue is a queue for which several workers compete.
type sharedQueue struct {
	*fakeQueue

	maxReceives int
}

func (s sharedQueue) Describe() queue.Capabilities {
	return queue.Capabilities{VisibilityTimeout: s.Visibility, CompetingConsumers: true, MaxReceives: s.maxReceives}
}

// pollAheadSource is a source whose first Receive makes a second poll, the response to which is returned by the next
// Receive.
type pollAheadSource struct {
	sharedQueue

	calls    int
	response []*queue.Message
}

func (o *pollAheadSource) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	o.calls++
	switch o.calls {
	case 1:
		head, err := o.fakeQueue.Receive(ctx, 1)
		o.response, _, _ = o.TakeVisible(1)
		o.response[0].PolledAt = time.Now()
		return head, err
	case 2:
		return o.response, nil
	}
	return o.fakeQueue.Receive(ctx, limit)
}

// The worker has no capacity to call Receive again until it has nacked the head. That call returns a message that was
// polled before the nack, which must not overtake the head.
func TestMessagePolledBeforeNackDoesNotOvertakeHead(t *testing.T) {
	onSharedQueue(t, func(t *testing.T, h *harness) {
		h.Queue.NoGroupBlocking, h.Config.Workers = true, 1
		h.Source = &pollAheadSource{sharedQueue: sharedQueue{h.Queue, 0}}
		h.Handle = h.failsOnce("a", 500*time.Millisecond, 5*time.Second)
		h.Queue.Send(grouped("g", "a", "b")...)
		h.RunWorkerFor(time.Minute)
		if got, want := h.IDsInRunOrder(), []string{"a", "a", "b"}; !slices.Equal(got, want) {
			t.Errorf("ran %q, want %q", got, want)
		}
	})
}

func TestNumberOfMessagesWaitingInLanesIsBounded(t *testing.T) {
	const workers = 16
	for size, most := range map[int]int{0: workers + 9*(workers+10), 1 << 20: workers + 32} {
		onSharedQueue(t, func(t *testing.T, r *harness) {
			r.Source, r.Handle = sharedQueue{r.Queue, 1}, workertest.SlowHandler(time.Hour)
			body := []byte(`{"amount":1,"pad":"` + strings.Repeat("x", max(size-1000, 0)) + `"}`)
			for i := range 400 {
				m := inGroup(fmt.Sprint("g", i/100), message(fmt.Sprint("k", i), ""))
				m.Body = body
				r.Queue.Send(m)
			}
			r.Queue.NoGroupBlocking = true
			w := r.StartWorker()
			defer w.Stop()
			elapse(10 * time.Minute)
			if h := w.Health(); h.InFlight != most || h.Stalled != nil || r.Queue.CallCount("nack") > 0 {
				t.Errorf("got %+v and %d nacks, want %d kept and no stall or nack", h, r.Queue.CallCount("nack"), most)
			}
		})
	}
}

func TestBusyWorkerOffloadsGroupInOrder(t *testing.T) {
	onSharedQueue(t, func(t *testing.T, r *harness) {
		r.Source, r.Config.Workers = sharedQueue{r.Queue, 0}, 1
		r.Handle = r.failsOnce("slow", 10*time.Second, 0)
		r.SendMany("quick", 30)
		r.Queue.Send(message("slow", `{}`))
		r.Queue.Send(grouped("g", "g1", "g2", "g3")...)
		jammed := r.StartWorker()
		defer jammed.Stop()
		elapse(2 * time.Second)
		r.RunWorkerFor(time.Second)
		if got, want := withPrefix(r.IDsInRunOrder(), "g"), []string{"g1", "g2", "g3"}; !slices.Equal(got, want) {
			t.Errorf("ran %q, want %q", got, want)
		}
		if h, e := jammed.Health(), r.FirstEvent("m-g1"); h.BlockedGroups != 0 || !e.Requeued {
			t.Errorf("got %+v and %+v, want no blocked group, and the head requeued", h, e)
		}
	})
}

func TestRateLimitedMessageDoesNotUseReceiveCapacity(t *testing.T) {
	onSharedQueue(t, func(t *testing.T, h *harness) {
		keys, err := ratelimit.New(ratelimit.Config{PerSecond: 0.2, Burst: 1})
		if err != nil {
			t.Fatal(err)
		}
		h.Source, h.Config.Workers, h.Config.TenantLimiter = sharedQueue{h.Queue, 0}, 1, keys
		h.Handle = workertest.SlowHandler(time.Second)
		h.SendMany("k", 3)
		w := h.StartWorker()
		defer w.Stop()
		if elapse(2 * time.Second); w.Health().InFlight != 2 {
			t.Errorf("got %+v, want both rate-limited messages to wait in the worker", w.Health())
		}
	})
}
