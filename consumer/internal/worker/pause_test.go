package worker_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
)

func TestPauseStopsReceivingAndLetsHandlersFinish(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		r.Config.Workers = 2
		r.Handle = workertest.HandlerHangingFor(20 * time.Second)
		r.SendMany("k", 30)
		w := r.StartWorker()
		elapse(time.Second)
		w.Pause()
		w.Pause() // A second call has no effect.
		elapse(time.Second)
		h := w.Health()
		if h.InFlight != 2 || h.Running != 2 ||
			!h.PausedSince.Equal(time.Now().Add(-time.Second)) || !h.Ready() || !h.Live() {
			t.Errorf("health %+v, want a healthy worker that was paused 1s ago and has only 2 running messages", h)
		}
		if n, waited := r.Queue.CallCount("nack"), r.ifShared(0, 10); n != waited {
			t.Errorf("%d messages were nacked, want the %d that were waiting", n, waited)
		}
		asked := r.Queue.CallCount("receive")
		elapse(time.Hour)
		if n := len(r.IDsInRunOrder()); n != 2 || r.Queue.CallCount("receive") != asked {
			t.Errorf(
				"%d handlers were started in total, and Receive was called %d times while paused; "+
					"want 2 handlers and no calls", n, r.Queue.CallCount("receive")-asked)
		}
		if h := w.Health(); h.InFlight != 0 || !h.Ready() || !h.Live() {
			t.Errorf("health %+v, want a healthy worker with no messages in flight", h)
		}
		w.Resume()
		w.Resume()
		elapse(10 * time.Minute)
		if h := w.Health(); !h.PausedSince.IsZero() {
			t.Errorf("PausedSince is %v after Resume, want zero", h.PausedSince)
		}
		w.Stop()
		r.WantQueueEmpty()
		for i := range 30 {
			r.WantRuns(fmt.Sprint("k", i), 1)
		}
	})
}

func TestWorkerPausedBeforeRunDoesNotReceive(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		r.Queue.Send(message("k", `{"amount":1}`))
		c := r.NewConsumer()
		c.Resume()
		c.Pause()
		if h := c.Health(); h.Ready() || !h.Live() || h.PausedSince.IsZero() {
			t.Errorf("health %+v before Run, want the worker paused and live but not ready", h)
		}
		w := workertest.StartWorker(t, c)
		elapse(time.Hour)
		if n := r.Queue.CallCount("receive"); n != 0 {
			t.Errorf("Receive was called %d times, want 0", n)
		}
		w.Resume()
		elapse(time.Second)
		r.WantRuns("k", 1)
		w.Pause()
		if took := w.Stop(); took != 0 {
			t.Errorf("shutting down a paused worker took %v", took)
		}
		r.WantQueueEmpty()
	})
}

// A pause during a store outage nacks the waiting messages. The outage is still reported.
func TestPauseDuringStoreOutageRequeuesWaitingMessages(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		r.Store.FailAllCalls(errBroken)
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.StartWorker()
		elapse(time.Minute)
		w.Pause()
		elapse(time.Second)
		if h := w.Health(); h.InFlight != 0 || h.Ready() || !h.Live() {
			t.Errorf("health %+v, want the worker live but not ready, with no messages in flight", h)
		}
		w.Resume()
		r.Store.FailAllCalls(nil)
		elapse(time.Minute)
		w.Stop()
		r.WantRuns("k", 1)
		r.WantQueueEmpty()
	})
}

// polledQueue is a queue that reports when the broker last responded, as real sources do.
type polledQueue struct {
	*fakeQueue

	interval time.Duration // interval between broker responses; zero means the broker never responds
	stopsAt  time.Time     // when the broker stops responding; zero means it never stops
}

func (p *polledQueue) lastPoll() time.Time {
	now := time.Now()
	if !p.stopsAt.IsZero() && now.After(p.stopsAt) {
		now = p.stopsAt
	}
	if p.interval == 0 {
		return time.Time{}
	}
	return now.Truncate(p.interval)
}

func (p *polledQueue) Describe() queue.Capabilities {
	t := p.fakeQueue.Describe()
	t.LastPoll = p.lastPoll
	return t
}

// A Receive that began before a pause returns the successor of a message that the pause nacked. The order still holds.
func TestLateReceiveDuringPausePreservesGroupOrder(t *testing.T) {
	onExclusiveQueue(t, func(t *testing.T, r *harness) {
		r.Queue.NoGroupBlocking, r.Config.Workers = true, 1
		r.Handle = workertest.HandlerHangingFor(time.Second)
		r.Queue.Faults.Nack = func(*queue.Message) error {
			elapse(10 * time.Millisecond) // Wait until LateMessages below has fetched its messages.
			return nil
		}
		r.Queue.Faults.LateMessages = func() []*queue.Message {
			r.Queue.Send(inGroup("g", message("second", `{"amount":1}`)))
			late, _, _ := r.Queue.TakeVisible(10)
			elapse(50 * time.Millisecond)
			r.Queue.Faults.LateMessages = nil
			return late
		}
		r.Queue.Send(message("runs", `{"amount":1}`))
		w := r.StartWorker()
		elapse(100 * time.Millisecond)
		r.Queue.Send(inGroup("g", message("first", `{"amount":1}`)))
		elapse(100 * time.Millisecond)
		w.Pause()
		elapse(20 * time.Millisecond)
		w.Resume()
		if h := w.Health(); !h.Live() {
			t.Errorf("stalled after resuming: %v", h.Stalled)
		}
		elapse(time.Minute)
		w.Stop()
		if got, want := r.IDsInRunOrder(), []string{"runs", "first", "second"}; !slices.Equal(got, want) {
			t.Errorf("ran %q, want %q", got, want)
		}
	})
}

// Pause nacks a group's messages one at a time. While b is still being nacked, a is redelivered along with a new
// message, c, which must wait for b.
func TestMessageStillBeingNackedIsNotOvertaken(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Queue.NoGroupBlocking, h.Config.Workers = true, 1
		h.Handle = workertest.HandlerHangingFor(time.Second)
		h.Queue.Faults.Nack = func(m *queue.Message) error {
			if m.ID == "m-b" {
				elapse(2 * time.Second)
			}
			return nil
		}
		h.Queue.Send(message("runs", `{"amount":1}`))
		w := h.StartWorker()
		elapse(100 * time.Millisecond)
		h.Queue.Send(grouped("g", "a", "b")...)
		elapse(100 * time.Millisecond)
		w.Pause()
		elapse(100 * time.Millisecond)
		h.Queue.Send(grouped("g", "c")...)
		w.Resume()
		elapse(time.Minute)
		w.Stop()
		if got, want := h.IDsInRunOrder(), []string{"runs", "a", "b", "c"}; !slices.Equal(got, want) {
			t.Errorf("ran %q, want %q", got, want)
		}
		if got := h.Queue.EntryByID("m-c").NackDelays; len(got) != 0 {
			t.Errorf("c was nacked %d times, want it to wait in its lane", len(got))
		}
		h.WantQueueEmpty()
	})
}
