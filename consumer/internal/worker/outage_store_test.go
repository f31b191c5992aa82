package worker_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// During a ten-minute store outage, the worker runs no handlers and stops receiving. A message that it already has is
// therefore redelivered at most once on a shared queue, and never on an exclusive one.
func TestStoreOutageDoesNotExhaustReceives(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		r.Config.Workers = 2
		for i := range 40 {
			r.Queue.Send(inGroup(fmt.Sprint("g", i%3), message(fmt.Sprint("k", i), `{"amount":1}`)))
		}
		r.Store.FailAllCalls(errBroken)
		w := r.StartWorker()
		elapse(10 * time.Minute)
		if ids := r.IDsInRunOrder(); len(ids) != 0 {
			t.Errorf("ran %q while the store was down", ids)
		}
		if n := r.Queue.CallCount("receive"); n > 3 {
			t.Errorf("%d calls to Receive during the outage, want at most 3", n)
		}
		r.wantNacksOnlyForHandoffs()
		if h := w.Health(); h.Ready() || !errors.Is(h.StoreErr, errBroken) || h.Running != 0 {
			t.Errorf("health %+v, want it not ready, with the cause", h)
		}
		if n := r.Store.TotalCalls(); n > 400 {
			t.Errorf("%d calls to the store in ten minutes, want the pings to back off", n)
		}
		r.Store.FailAllCalls(nil)
		elapse(time.Minute)
		if h := w.Health(); !h.Ready() {
			t.Errorf("health %+v, want it ready again", h)
		}
		w.Stop()
		r.WantQueueEmpty()
		for _, e := range r.Queue.Entries {
			if len(e.ReceiveTimes) > r.ifShared(2, 1) || r.RunCount(strings.TrimPrefix(e.Message.ID, "m-")) != 1 {
				t.Errorf("message %s was received %d times and ran %d times",
					e.Message.ID, len(e.ReceiveTimes), r.RunCount(strings.TrimPrefix(e.Message.ID, "m-")))
			}
		}
	})
}

func TestNothingIsReceivedDuringAnOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		r.Store.FailAllCalls(errBroken)
		r.Queue.Send(message("a", `{"amount":1}`))
		w := r.StartWorker()
		elapse(time.Second)
		r.Queue.Send(message("b", `{"amount":1}`))
		elapse(time.Minute)
		if n := len(r.Queue.EntryByID("m-b").ReceiveTimes); n != 0 {
			t.Errorf("received %d times during the outage, want 0, even with a poll already in flight", n)
		}
		if h := w.Health(); h.InFlight != r.ifShared(0, 1) || h.ReceiveErr != nil {
			t.Errorf("health %+v, want no new message in flight and no receive error", h)
		}
		r.Store.FailAllCalls(nil)
		elapse(time.Minute)
		w.Stop()
		r.WantQueueEmpty()
	})
}

// A task whose outcome cannot be written keeps its slot and its message. Health reports the unwritten outcome and the
// error.
func TestMessageIsKeptUntilOutcomeCanBeWritten(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			r.Store.FailAllCalls(errBroken)
			return "done", nil
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.StartWorker()
		elapse(10 * time.Minute)
		r.WantRuns("k", 1)
		if n := r.Queue.CallCount("ack") + r.Queue.CallCount("nack"); n != 0 {
			t.Errorf("the message was settled %d times before its outcome was written", n)
		}
		h := w.Health()
		since := time.Since(h.UnwrittenSince).Minutes()
		if h.UnwrittenOutcomes != 1 || !errors.Is(h.UnwrittenErr, errBroken) || since < 9.5 || since > 10 {
			t.Errorf("health %+v, want one outcome that has been unwritten for almost ten minutes", h)
		}
		r.Store.FailAllCalls(nil)
		elapse(time.Minute)
		if h := w.Health(); h.UnwrittenOutcomes != 0 || h.UnwrittenErr != nil || !h.UnwrittenSince.IsZero() {
			t.Errorf("health %+v, want no unwritten outcomes after the store recovers", h)
		}
		w.Stop()
		r.WantRuns("k", 1)
		r.WantState("k", store.StateCompleted)
		r.WantQueueEmpty()
		if n := len(r.Queue.EntryByID("m-k").ReceiveTimes); n != 1 {
			t.Errorf("received %d times, want once", n)
		}
	})
}

// A completed side effect is recorded even if the worker loses the message while it waits for the store.
func TestOutcomeIsWrittenAfterOutageEvenIfMessageIsLost(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		var lost atomic.Bool
		h.Queue.Faults.Extend = func(*queue.Message) error {
			if lost.Load() {
				return queue.ErrNotHeld
			}
			return nil
		}
		h.Config.Recovery = dedupe.AtMostOnce()
		h.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			h.Store.FailAllCalls(errBroken)
			lost.Store(true)
			return "done", nil
		}
		h.Queue.Send(message("k", `{"amount":1}`))
		w := h.StartWorker()
		elapse(2 * time.Minute)
		h.Store.FailAllCalls(nil)
		elapse(10 * time.Minute)
		w.Stop()
		h.WantRuns("k", 1)
		h.WantState("k", store.StateCompleted)
		h.WantQueueEmpty()
	})
}

// An unreadable record affects only its own message, not the whole worker.
func TestUnreadableRecordDoesNotBlockOtherMessages(t *testing.T) {
	basetest.SkipIfShort(t)
	inBubble(t, func(t *testing.T, h *harness) {
		h.Store.SetHooks(func(_, id string, _ store.Record) error {
			if strings.HasPrefix(id, "bad") {
				return errBroken
			}
			return nil
		}, nil)
		h.SendMany("bad", 20)
		h.Queue.Send(message("first", `{"amount":1}`))
		w := h.StartWorker()
		healthy := h.ifShared(180, 100)
		for i := range healthy {
			h.Queue.Send(message(fmt.Sprint("k", i), `{"amount":1}`))
			elapse(10 * time.Second)
		}
		w.Stop()
		for i := range healthy {
			h.WantRuns(fmt.Sprint("k", i), 1)
		}
		for i := range 20 {
			e := h.Queue.EntryByID(fmt.Sprint("m-bad", i))
			// The first few deliveries are kept too briefly to distinguish an unreadable record from a throttled one.
			noticed := slices.IndexFunc(e.NackDelays, func(d time.Duration) bool { return d >= time.Minute })
			if e.Deleted || noticed < 0 || noticed > h.ifShared(12, 0) {
				t.Errorf("message bad%d: deleted %v, nack delays %v, want it kept and requeued",
					i, e.Deleted, e.NackDelays)
			}
		}
	})
}

// If the store throttles a single key for a minute, its message waits and the record is not treated as unusable.
func TestThrottledKeyDoesNotExhaustReceives(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		var out atomic.Bool
		out.Store(true)
		h.Store.SetHooks(func(_, id string, _ store.Record) error {
			if out.Load() && id == "hot" {
				return errBroken
			}
			return nil
		}, nil)
		h.Queue.Send(message("hot", `{"amount":1}`))
		w := h.StartWorker()
		for i := range 60 {
			h.Queue.Send(message(fmt.Sprint("k", i), `{"amount":1}`))
			elapse(time.Second)
			h.WantRuns(fmt.Sprint("k", i), 1)
		}
		out.Store(false)
		elapse(time.Minute)
		w.Stop()
		h.WantRuns("hot", 1)
		h.wantNacksOnlyForHandoffs()
		h.wantDeliveries(h.ifShared(5, 1))
	})
}

func TestShutdownDuringStoreOutageLeavesNoMessageHidden(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Store.FailAllCalls(errBroken)
		h.Queue.Send(message("a", `{"amount":1}`), message("b", `{"amount":1}`))
		w := h.StartWorker()
		elapse(5 * time.Minute)
		h.wantNacksOnlyForHandoffs()
		if took := w.Stop(); took > 10*time.Second {
			t.Errorf("shutdown took %v", took)
		}
		for _, id := range []string{"m-a", "m-b"} {
			if e := h.FirstEvent(id); e.Disposition != queue.Nacked || e.Delay != 0 {
				t.Errorf("got %+v, want it requeued immediately", e)
			}
		}
	})
}

// After a long outage, the worker still recovers promptly from a short one.
func TestPingBackoffResetsAfterOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Store.FailAllCalls(errBroken)
		h.Queue.Send(message("a", `{"amount":1}`))
		w := h.StartWorker()
		elapse(10 * time.Minute)
		h.Store.FailAllCalls(nil)
		elapse(time.Minute)
		h.WantRuns("a", 1)
		h.Store.FailAllCalls(errBroken)
		h.Queue.Send(message("b", `{"amount":1}`))
		elapse(time.Second)
		h.Store.FailAllCalls(nil)
		elapse(2 * time.Second)
		w.Stop()
		h.WantRuns("b", 1)
	})
}

// panicInStore makes the store panic in every call for which on returns true. Other calls fail with otherwise, or
// succeed if it is nil.
func (h *harness) panicInStore(on func(call string) bool, otherwise error) {
	h.Store.SetHooks(func(call, _ string, _ store.Record) error {
		if on(call) {
			h.Store.HookMu.Unlock() // The store holds this lock while it calls the hook.
			panic("a nil map")
		}
		return otherwise
	}, nil)
}

// If the store panics while writing the outcome, the message is abandoned, as with any outcome that could not be
// written. Its event still reports that the handler ran.
func TestStorePanicDuringCompletionAbandonsMessage(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		r.panicInStore(func(call string) bool { return call == "swap completed" }, nil)
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.StartWorker()
		elapse(time.Second)
		if e := r.FirstEvent("m-k"); e.Disposition != queue.Abandoned || !e.Ran || e.Panicked || e.Err == nil {
			t.Errorf("got %+v, want it abandoned after running", e)
		}
		if h := w.Health(); h.Running != 0 {
			t.Errorf("%d handlers are reported as running, want 0", h.Running)
		}
		w.Stop()
	})
}

// A panic during a store ping is treated as a failed ping.
func TestStorePanicDuringPingCountsAsFailedPing(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.panicInStore(func(call string) bool { return call == "load" }, errBroken)
		h.Queue.Send(message("k", `{"amount":1}`))
		w := h.StartWorker()
		elapse(time.Minute)
		h.WantNoHandlerRuns()
		h.Store.SetHooks(nil, nil)
		elapse(time.Minute)
		w.Stop()
		h.WantRuns("k", 1)
		h.WantQueueEmpty()
	})
}

// A store that accepts reads but rejects writes counts as one outage, although every ping succeeds. The outage is
// reported once, and the worker is not ready until it ends.
func TestReadOnlyStoreCountsAsOneContinuousOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		var log basetest.SyncBuffer
		r.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		r.SendMany("k", 20)
		r.Store.SetHooks(func(call, _ string, _ store.Record) error {
			if call != "load" {
				return errBroken
			}
			return nil
		}, nil)
		w := r.StartWorker()
		elapse(time.Minute)
		for range 318 { // until ten minutes have passed
			elapse(1700 * time.Millisecond)
			if h := w.Health(); h.Ready() || h.StoreErr == nil {
				t.Fatalf("got ready %v and store error %v while writes fail, want an outage", h.Ready(), h.StoreErr)
			}
		}
		r.wantNacksOnlyForHandoffs()
		if calls := r.Store.TotalCalls(); calls > 8000 {
			t.Errorf("got %d calls to the store, want the worker to back off", calls)
		}
		r.Store.FailAllCalls(nil)
		elapse(2 * time.Minute)
		if h := w.Health(); !h.Ready() {
			t.Errorf("not ready after the outage: %+v", h)
		}
		w.Stop()
		r.WantQueueEmpty()
		for _, text := range []string{"the store cannot be reached", "the store is reachable again"} {
			// The outage may be logged twice: when it is first detected, and again when the worker finds that writes
			// still fail after a successful ping.
			if n := strings.Count(log.String(), text); n < 1 || n > 2 {
				t.Errorf("%q was logged %d times, want once or twice", text, n)
			}
		}
	})
}
