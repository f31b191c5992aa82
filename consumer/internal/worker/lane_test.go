package worker_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// When a message fails, the later messages in its group are requeued and run after its retry. Other groups are not
// affected.
func TestGroupOrderIsPreservedAfterFailure(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Workers = 4
		h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "g1a" && h.RunCount("g1a") == 1 {
				return "", errPlain
			}
			return "done", nil
		}
		h.Queue.Send(append(grouped("g1", "g1a", "g1b", "g1c"), grouped("g2", "g2d", "g2e")...)...)
		w := h.StartWorker()
		elapse(100 * time.Millisecond)
		if got := withPrefix(h.IDsInRunOrder(), "g2"); !slices.Equal(got, []string{"g2d", "g2e"}) {
			t.Errorf("the other group initially ran %q, want all of it in order", got)
		}
		elapse(time.Minute)
		w.Stop()
		if got := withPrefix(h.IDsInRunOrder(), "g1"); !slices.Equal(got, []string{"g1a", "g1a", "g1b", "g1c"}) {
			t.Errorf("the group ran %q, want the head retried first, then the rest in order", got)
		}
		h.WantQueueEmpty()
		got := withPrefix(h.Queue.Journal.All(), "nack")
		if !slices.Equal(got, []string{"nack m-g1a", "nack m-g1b", "nack m-g1c"}) {
			t.Errorf("requeued %q, want all in order, head first", got)
		}
		if d := h.Queue.EntryByID("m-g1a").NackDelays[0]; !slices.Equal(h.Queue.EntryByID("m-g1b").NackDelays,
			[]time.Duration{d}) {
			t.Errorf("delays %v and %v, want both to equal the head's delay", d, h.Queue.EntryByID("m-g1b").NackDelays)
		}
	})
}

// The head of a group must not be overtaken if it fails before the worker has reached its successor in the same batch.
// The test forces this timing with a batch of thousands of messages.
func TestGroupOrderIsPreservedWhenHeadFailsImmediately(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Source = &misbehavingSource{fakeQueue: h.Queue, more: 10_000}
		h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "a" && op.Attempt() == 1 {
				return "", errPlain
			}
			return "done", nil
		}
		h.Queue.Send(grouped("g", "a")...)
		h.SendMany("other", 2000)
		h.Queue.Send(grouped("g", "b")...)
		h.RunWorkerFor(time.Minute)
		h.WantQueueEmpty()
		got := slices.DeleteFunc(h.IDsInRunOrder(), func(id string) bool { return len(id) > 1 })
		if !slices.Equal(got, []string{"a", "a", "b"}) {
			t.Errorf("the group ran %q, want the head retried before its successor", got)
		}
	})
}

// A message's wait is measured from when the current head of its lane started, not from when the lane was created.
func TestLaneWaitResetsWhenNewHeadStarts(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Handle = workertest.HandlerHangingFor(4 * time.Second)
		h.Queue.NoGroupBlocking = true
		h.Queue.Send(grouped("g", "a", "b", "c", "d")...)
		w := h.StartWorker()
		elapse(13 * time.Second)
		h.Queue.Send(grouped("g", "e")...)
		elapse(time.Minute)
		w.Stop()
		h.WantQueueEmpty()
		if n := h.Queue.CallCount("nack"); n != 0 {
			t.Errorf("%d requeued, want none because no head ran for ten seconds", n)
		}
	})
}

// A message that keeps failing blocks only its own group, and only until its attempts are exhausted.
func TestPoisonMessageBlocksGroupUntilAttemptsAreExhausted(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Dedupe.MaxAttempts = 3
		h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "a1" {
				return "", errPlain
			}
			return "done", nil
		}
		h.Queue.Send(append(grouped("A", "a1", "a2"), grouped("B", "b1", "b2")...)...)
		w := h.StartWorker()
		elapse(time.Second / 4)
		if got := withPrefix(h.IDsInRunOrder(), "b"); !slices.Equal(got, []string{"b1", "b2"}) {
			t.Errorf("the other group initially ran %q, want both", got)
		}
		elapse(time.Minute)
		w.Stop()
		h.WantDeadLetter("m-a1", deadletter.Exhausted)
		if got := withPrefix(h.IDsInRunOrder(), "a"); !slices.Equal(got, []string{"a1", "a1", "a1", "a2"}) {
			t.Errorf("the group ran %q, want three attempts, then the next message", got)
		}
	})
}

func TestGroupWaitsWhileItsHeadCannotBeDeadLettered(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		var broken atomic.Bool
		broken.Store(true)
		h.Queue.Faults.DeadLetter = func(*queue.Message) error {
			if broken.Load() {
				return errBroken
			}
			return nil
		}
		head := inGroup("g", message("", `{}`))
		h.Queue.Send(append([]queue.Message{head}, grouped("g", "b")...)...)
		w := h.StartWorker()
		elapse(time.Minute)
		h.WantRuns("b", 0)
		if e := h.FirstEvent("m-"); e.Disposition != queue.Nacked || !errors.Is(e.Err, errBroken) || e.Reason != "" {
			t.Errorf("got %+v, want it requeued with the cause", e)
		}
		if w.Health().SettleFailures == 0 {
			t.Error("SettleFailures is 0, want at least 1")
		}
		broken.Store(false)
		elapse(10 * time.Minute)
		w.Stop()
		h.WantRuns("b", 1)
		h.WantDeadLetter("m-", deadletter.MissingKey)
	})
}

func TestMessagesRunSeriallyWithinGroupAndInParallelAcrossGroups(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Workers = 5
		busy := map[string]int{}
		var mu sync.Mutex
		h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			g := consumer.MessageFromContext(ctx).Group
			mu.Lock()
			busy[g]++
			if busy[g] > 1 {
				t.Errorf("%d handlers for group %s are running concurrently", busy[g], g)
			}
			mu.Unlock()
			elapse(time.Second)
			mu.Lock()
			busy[g]--
			mu.Unlock()
			return "done", nil
		}
		for i := range 4 {
			for g := range 5 {
				h.Queue.Send(grouped(fmt.Sprint(g), fmt.Sprintf("%d-%d", g, i))...)
			}
		}
		w := h.StartWorker()
		elapse(4500 * time.Millisecond)
		w.Stop()
		h.WantQueueEmpty()
		if h.MaxConcurrent != 5 {
			t.Errorf("%d handlers ran concurrently, want one for each group", h.MaxConcurrent)
		}
	})
}

func TestMessagesBehindSlowHeadAreRequeuedAndRunInOrder(t *testing.T) {
	onExclusiveQueue(t, func(t *testing.T, h *harness) {
		h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "a" {
				elapse(3 * time.Minute)
			}
			return "done", nil
		}
		h.Queue.Send(grouped("g", "a", "b", "c", "d")...)
		h.RunWorkerFor(time.Hour)
		if got := h.IDsInRunOrder(); !slices.Equal(got, []string{"a", "b", "c", "d"}) {
			t.Errorf("ran %q, want the order preserved", got)
		}
		h.WantQueueEmpty()
		got := withPrefix(h.Queue.Journal.All(), "nack")
		if !slices.Equal(got[:3], []string{"nack m-b", "nack m-c", "nack m-d"}) {
			t.Errorf("requeued %q, want them in order", got)
		}
	})
}

// If the second message in a lane is the slow one, the messages behind it are still nacked on time, even if no new
// message joins the lane.
func TestMessagesBehindSlowSecondHeadAreRequeued(t *testing.T) {
	onExclusiveQueue(t, func(t *testing.T, h *harness) {
		h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			elapse(map[string]time.Duration{"a": 5 * time.Second, "b": 3 * time.Minute}[op.Key().ID])
			return "done", nil
		}
		h.Queue.Send(grouped("g", "a", "b", "c")...)
		w := h.StartWorker()
		elapse(14 * time.Second)
		if n := h.Queue.CallCount("nack"); n != 0 {
			t.Errorf("%d requeued 9s after the second head started, want 0", n)
		}
		elapse(2 * time.Second)
		if n := h.Queue.CallCount("nack"); n != 1 {
			t.Errorf("%d requeued 11s after the second head started, want 1", n)
		}
		elapse(time.Hour)
		w.Stop()
		h.WantQueueEmpty()
	})
}

func TestGroupOrderIsPreservedWhenHeadIsAbandoned(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Queue.Visibility = 9 * time.Second
		h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "a" && h.RunCount("a") == 1 {
				<-ctx.Done()
				return "", context.Cause(ctx)
			}
			return "done", nil
		}
		h.Queue.Faults.Extend = func(m *queue.Message) error {
			if m.ID == "m-a" && m.ReceiveCount == 1 {
				return queue.ErrNotHeld
			}
			return nil
		}
		h.Queue.Send(grouped("g", "a", "b")...)
		h.RunWorkerFor(10 * time.Minute)
		if got := h.IDsInRunOrder(); !slices.Equal(got, []string{"a", "a", "b"}) {
			t.Errorf("ran %q, want the head retried before its successor", got)
		}
		if e := h.FirstEvent("m-a"); e.Disposition != queue.Abandoned || !errors.Is(e.Err, queue.ErrNotHeld) {
			t.Errorf("got %+v, want it abandoned because it was lost", e)
		}
		h.WantQueueEmpty()
	})
}

// Duplicates wait in memory for the first message with their key, so each needs only one store call, which replays the
// result instead of finding the operation in progress.
func TestDuplicatesWaitInMemoryForOriginal(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Handle = workertest.HandlerHangingFor(time.Second)
		for i := range 4 {
			m := message("k", `{"amount":1}`)
			m.ID = fmt.Sprint("copy", i)
			h.Queue.Send(m)
		}
		h.RunWorkerFor(5 * time.Second)
		h.WantRuns("k", 1)
		h.WantQueueEmpty()
		if got := h.Store.CallCountFor("k"); got != 1+1+3 {
			t.Errorf("%d calls to the store, want a claim, a completion and three replays", got)
		}
		if n := h.Queue.CallCount("nack"); n != 0 {
			t.Errorf("%d duplicates were requeued, want none", n)
		}
	})
}

func TestDuplicateOfFailedMessageRespectsRetryDelay(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		var at []time.Time
		h.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			at = append(at, time.Now())
			elapse(time.Second)
			if len(at) == 1 {
				return "", dedupe.RetryAfter(errPlain, time.Minute)
			}
			return "done", nil
		}
		again := message("k", `{"amount":1}`)
		again.ID = "copy"
		h.Queue.Send(message("k", `{"amount":1}`), again)
		h.RunWorkerFor(5 * time.Minute)
		h.WantRuns("k", 2)
		h.WantQueueEmpty()
		if len(at) == 2 && at[1].Sub(at[0]) < time.Minute {
			t.Errorf("the second attempt started %v after the first, want at least a minute", at[1].Sub(at[0]))
		}
	})
}

// Messages behind a slow head are nacked, so that they do not fill the worker.
func TestDuplicateOfSlowMessageIsNacked(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "k" {
				elapse(time.Hour)
			}
			return "done", nil
		}
		send := func(id string) {
			m := message("k", `{"amount":1}`)
			m.ID = id
			h.Queue.Send(m)
		}
		send("head")
		send("early")
		w := h.StartWorker()
		elapse(9 * time.Second)
		if n := h.Queue.CallCount("nack"); n != 0 {
			t.Errorf("%d requeued after 9s, want 0", n)
		}
		elapse(2 * time.Second)
		got := h.FirstEvent("early")
		if got.Disposition != queue.Nacked || got.Outcome != outcome.InProgress || got.Requeued ||
			got.Delay < 10*time.Second {
			t.Errorf("got %+v, want it nacked as in progress and delayed by the head's running time", got)
		}
		elapse(10 * time.Minute)
		send("late")
		elapse(time.Millisecond)
		if got := h.FirstEvent("late"); got.Delay < 10*time.Minute {
			t.Errorf("got %+v, want it nacked immediately and delayed by the head's running time", got)
		}
		elapse(3 * time.Hour)
		w.Stop()
		h.WantRuns("k", 1)
		h.WantQueueEmpty()
		if n := len(h.Queue.EntryByID("early").ReceiveTimes); n > 12 {
			t.Errorf("received %d times in an hour, want at most 12 because the delay grows exponentially", n)
		}
		if got := h.Store.CallCountFor("k"); got > 2+2+2*60*3 {
			t.Errorf("too many calls to the store: %d", got)
		}
	})
}

// A duplicate in a different group cannot wait for the original without blocking its own group, so it is nacked.
func TestDuplicateInDifferentGroupIsNacked(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Handle = workertest.HandlerHangingFor(5 * time.Second)
		m1, m2 := inGroup("g1", message("k", `{"amount":1}`)), inGroup("g2", message("k", `{"amount":1}`))
		m1.ID, m2.ID = "one", "two"
		h.Queue.Send(m1)
		w := h.StartWorker()
		elapse(time.Second)
		calls := h.Store.CallCountFor("k")
		h.Queue.Send(m2)
		elapse(time.Millisecond)
		e := h.FirstEvent("two")
		if e.Disposition != queue.Nacked || e.Outcome != outcome.InProgress || e.Delay < time.Second {
			t.Errorf("got %+v, want it nacked as in progress", e)
		}
		if got := h.Store.CallCountFor("k"); got != calls {
			t.Errorf("%d store calls for the duplicate, want none because the original is in this process", got-calls)
		}
		elapse(time.Minute)
		w.Stop()
		h.WantRuns("k", 1)
		h.WantQueueEmpty()
	})
}

// If dead-lettering fails, the healthy messages in the same group are delayed only as long as the error warrants.
func TestGroupDelayAfterDeadLetterFailureDependsOnError(t *testing.T) {
	for _, c := range []struct {
		name  string
		err   error // returned by the first attempt to dead-letter
		after time.Duration
	}{
		{"another worker has the message", queue.ErrNotHeld, time.Minute},
		{"one failed call", errBroken, time.Minute},
		{"no dead-letter queue", fmt.Errorf("full: %w", queue.ErrNoDeadLetterQueue), 6 * time.Minute},
		{"needs attention", fmt.Errorf("gone: %w", queue.ErrMisconfigured), 6 * time.Minute},
	} {
		t.Run(c.name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				first := func(m *queue.Message) error {
					if m.ID == "m-" && m.ReceiveCount == 1 {
						return c.err
					}
					return nil
				}
				h.Queue.Visibility = 9 * time.Second
				h.Queue.Faults.DeadLetter = first
				if c.err == queue.ErrNotHeld { //nolint:errorlint // This identifies the test case.
					h.Queue.Faults.Nack = first
				}
				h.Queue.Send(append([]queue.Message{inGroup("g", message("", `{}`))}, grouped("g", "b", "c")...)...)
				w := h.StartWorker()
				elapse(time.Minute)
				// If dead-lettering is denied but the queue has a redrive policy, the policy moves the message, so the
				// group does not have to wait.
				want := c.after == time.Minute || h.Queue.Shared && errors.Is(c.err, queue.ErrMisconfigured)
				if got := h.RunCount("b") == 1 && h.RunCount("c") == 1; got != want {
					t.Errorf("the rest of the group ran within a minute: got %v, want %v", got, want)
				}
				elapse(c.after)
				w.Stop()
				h.WantRuns("b", 1)
				h.WantRuns("c", 1)
				h.WantDeadLetter("m-", deadletter.MissingKey)
			})
		})
	}
}

// If the whole group were nacked along with its head every second, the redrive policy would dead-letter the healthy
// messages too.
func TestGroupContinuesWhenDeadLetteringIsDenied(t *testing.T) {
	onSharedQueue(t, func(_ *testing.T, h *harness) {
		h.Queue.Faults.DeadLetter = func(*queue.Message) error { return queue.ErrMisconfigured }
		h.Queue.Send(inGroup("g", message("", `{}`)), inGroup("g", message("b", `{}`)))
		h.RunWorkerFor(time.Second / 2)
		h.WantRuns("b", 1)
	})
}
