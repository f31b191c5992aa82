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

// Claims fail for ten minutes: nothing runs, and nothing more is received. So a held message loses one receive on a
// shared queue, and otherwise none.
func TestStoreOutageBurnsNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Workers = 2
		for i := range 40 {
			r.Queue.Send(inGroup(fmt.Sprint("g", i%3), message(fmt.Sprint("k", i), `{"amount":1}`)))
		}
		r.Store.Fail(errBroken)
		w := r.Start()
		elapse(10 * time.Minute)
		if ids := r.Order(); len(ids) != 0 {
			t.Errorf("ran %q while the store was out", ids)
		}
		if n := r.Queue.Count("receive"); n > 3 {
			t.Errorf("%d calls of Receive during the outage, want it to stop", n)
		}
		r.wantNacksOnlyAfterHoldTimes()
		if h := w.Health(); h.Ready() || !errors.Is(h.StoreErr, errBroken) || h.Running != 0 {
			t.Errorf("health %+v, want it not ready, with the cause", h)
		}
		if n := r.Store.Asked(); n > 400 {
			t.Errorf("%d calls to the store in ten minutes, want it probed with a back-off", n)
		}
		r.Store.Fail(nil)
		elapse(time.Minute)
		if h := w.Health(); !h.Ready() {
			t.Errorf("health %+v, want it ready again", h)
		}
		w.Stop()
		r.WantEmpty()
		for _, e := range r.Queue.Entries {
			if len(e.Receives) > r.ifShared(2, 1) || r.Ran(strings.TrimPrefix(e.Message.ID, "m-")) != 1 {
				t.Errorf("message %s was received %d times and ran %d times",
					e.Message.ID, len(e.Receives), r.Ran(strings.TrimPrefix(e.Message.ID, "m-")))
			}
		}
	})
}

func TestNothingIsReceivedDuringAnOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Store.Fail(errBroken)
		r.Queue.Send(message("a", `{"amount":1}`))
		w := r.Start()
		elapse(time.Second)
		r.Queue.Send(message("b", `{"amount":1}`))
		elapse(time.Minute)
		if n := len(r.Queue.Entry("m-b").Receives); n != 0 {
			t.Errorf("received %d times during the outage, want not at all, not even by the poll that was under way", n)
		}
		if h := w.Health(); h.Held != r.ifShared(0, 1) || h.ReceiveErr != nil {
			t.Errorf("health %+v, want no new message held, and no fault of the queue", h)
		}
		r.Store.Fail(nil)
		elapse(time.Minute)
		w.Stop()
		r.WantEmpty()
	})
}

// A handler whose outcome cannot be written holds its place and its message. Health says so, with the reason.
func TestOutageDuringCompletion(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			r.Store.Fail(errBroken)
			return "done", nil
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.Start()
		elapse(10 * time.Minute)
		r.WantRuns("k", 1)
		if n := r.Queue.Count("ack") + r.Queue.Count("nack"); n != 0 {
			t.Errorf("the message was settled %d times before its outcome was written", n)
		}
		h := w.Health()
		since := time.Since(h.UnwrittenSince).Minutes()
		if h.Unwritten != 1 || !errors.Is(h.UnwrittenErr, errBroken) || since < 9.5 || since > 10 {
			t.Errorf("health %+v, want one outcome that cannot be written for almost ten minutes", h)
		}
		r.Store.Fail(nil)
		elapse(time.Minute)
		if h := w.Health(); h.Unwritten != 0 || h.UnwrittenErr != nil || !h.UnwrittenSince.IsZero() {
			t.Errorf("health %+v, want nothing of it once it is written", h)
		}
		w.Stop()
		r.WantRuns("k", 1)
		r.WantState("k", store.StateCompleted)
		r.WantEmpty()
		if n := len(r.Queue.Entry("m-k").Receives); n != 1 {
			t.Errorf("received %d times, want once", n)
		}
	})
}

// An effect that has happened is written down even if the message is lost meanwhile.
func TestOutageDuringCompletionOutlivesTheLossOfTheMessage(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var lost atomic.Bool
		r.Queue.Faults.Extend = func(*queue.Message) error {
			if lost.Load() {
				return queue.ErrNotHeld
			}
			return nil
		}
		r.Config.Recovery = dedupe.AtMostOnce()
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			r.Store.Fail(errBroken)
			lost.Store(true)
			return "done", nil
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.Start()
		elapse(2 * time.Minute)
		r.Store.Fail(nil)
		elapse(10 * time.Minute)
		w.Stop()
		r.WantRuns("k", 1)
		r.WantState("k", store.StateCompleted)
		r.WantEmpty()
	})
}

// A claim that landed although its answer was lost is this worker's own, not a rival's.
func TestDDB01_LostAnswersOfClaims(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		lost := 0
		r.Store.Script(nil, func(call, _ string, _ store.Record) error {
			if call == "swap in_progress" && lost < 2 {
				lost++
				return errBroken
			}
			return nil
		})
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(10 * time.Second)
		r.WantRuns("k", 1)
		r.WantEmpty()
		if e := r.First("m-k"); e.Outcome != dedupe.OutcomeClaimed || r.Queue.Count("nack") != 0 {
			t.Errorf("told %+v, want it claimed at once", e)
		}
	})
}

// DDB-19: three of ten claims are refused beyond the client's own attempts.
func TestDDB19_ThrottledClaims(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		n := 0
		r.Store.Script(func(string, string, store.Record) error {
			n++
			if n%10 < 3 {
				return errBroken
			}
			return nil
		}, nil)
		r.SendMany("k", 1000)
		r.Work(time.Hour)
		r.WantEmpty()
		for i := range 1000 {
			r.WantRuns(fmt.Sprint("k", i), 1)
		}
		if r.Queue.Shared {
			r.wantNacksOnlyAfterHoldTimes()
			return
		}
		for _, e := range r.Queue.Entries {
			if len(e.Receives) != 1 {
				t.Errorf("message %s was received %d times, want once", e.Message.ID, len(e.Receives))
			}
		}
	})
}

// A record that cannot be read is one message's trouble, not the worker's.
func TestUnreadableRecordStopsNothing(t *testing.T) {
	basetest.SkipIfShort(t)
	inBubble(t, func(t *testing.T, r *rig) {
		r.Store.Script(func(_, id string, _ store.Record) error {
			if strings.HasPrefix(id, "bad") {
				return errBroken
			}
			return nil
		}, nil)
		r.SendMany("bad", 20)
		r.Queue.Send(message("first", `{"amount":1}`))
		w := r.Start()
		healthy := r.ifShared(180, 100)
		for i := range healthy {
			r.Queue.Send(message(fmt.Sprint("k", i), `{"amount":1}`))
			elapse(10 * time.Second)
		}
		w.Stop()
		for i := range healthy {
			r.WantRuns(fmt.Sprint("k", i), 1)
		}
		for i := range 20 {
			e := r.Queue.Entry(fmt.Sprint("m-bad", i))
			// The first hold times are too short to tell a bad record from a throttled one.
			noticed := slices.IndexFunc(e.Delays, func(d time.Duration) bool { return d >= time.Minute })
			if e.Gone || noticed < 0 || noticed > r.ifShared(12, 0) {
				t.Errorf("message bad%d: gone %v, handed back for %v, want it kept and handed back",
					i, e.Gone, e.Delays)
			}
		}
	})
}

// One key is throttled for a minute while all others work: it waits, and does not count as unusable.
func TestBrownOutOfOneKeyBurnsNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var out atomic.Bool
		out.Store(true)
		r.Store.Script(func(_, id string, _ store.Record) error {
			if out.Load() && id == "hot" {
				return errBroken
			}
			return nil
		}, nil)
		r.Queue.Send(message("hot", `{"amount":1}`))
		w := r.Start()
		for i := range 60 {
			r.Queue.Send(message(fmt.Sprint("k", i), `{"amount":1}`))
			elapse(time.Second)
			r.WantRuns(fmt.Sprint("k", i), 1)
		}
		out.Store(false)
		elapse(time.Minute)
		w.Stop()
		r.WantRuns("hot", 1)
		r.wantNacksOnlyAfterHoldTimes()
		r.wantDeliveries(r.ifShared(5, 1))
	})
}

func TestStopInAnOutageLeavesNoMessageHidden(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Store.Fail(errBroken)
		r.Queue.Send(message("a", `{"amount":1}`), message("b", `{"amount":1}`))
		w := r.Start()
		elapse(5 * time.Minute)
		r.wantNacksOnlyAfterHoldTimes()
		if took := w.Stop(); took > 10*time.Second {
			t.Errorf("the stop took %v", took)
		}
		for _, id := range []string{"m-a", "m-b"} {
			if e := r.First(id); e.Disposition != queue.Nacked || e.Delay != 0 {
				t.Errorf("told %+v, want it handed back at once", e)
			}
		}
	})
}

// After a long outage, the worker still recovers promptly from a short one.
func TestProbeStartsAnewAfterAnOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Store.Fail(errBroken)
		r.Queue.Send(message("a", `{"amount":1}`))
		w := r.Start()
		elapse(10 * time.Minute)
		r.Store.Fail(nil)
		elapse(time.Minute)
		r.WantRuns("a", 1)
		r.Store.Fail(errBroken)
		r.Queue.Send(message("b", `{"amount":1}`))
		elapse(time.Second)
		r.Store.Fail(nil)
		elapse(2 * time.Second)
		w.Stop()
		r.WantRuns("b", 1)
	})
}

func TestOPS04_OneErrorOnClaim(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		failed := 0
		r.Store.Script(func(string, string, store.Record) error {
			if failed < 4 { // more than the ledger repeats by itself
				failed++
				return errBroken
			}
			return nil
		}, nil)
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(10 * time.Second)
		r.WantRuns("k", 1)
		r.WantEmpty()
	})
}

// panics makes the store panic in what on says, and otherwise fail with an error, nil for none.
func (r *rig) panics(on func(call string) bool, otherwise error) {
	r.Store.Script(func(call, _ string, _ store.Record) error {
		if on(call) {
			r.Store.Asking.Unlock() // the script is asked under it
			panic("a nil map")
		}
		return otherwise
	}, nil)
}

// The message is left alone, as after any outcome that could not be written. Its event says that it ran.
func TestPanicOfTheStoreAtTheCompletion(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.panics(func(call string) bool { return call == "swap completed" }, nil)
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.Start()
		elapse(time.Second)
		if e := r.First("m-k"); e.Disposition != queue.Abandoned || !e.Ran || e.Panicked || e.Err == nil {
			t.Errorf("told %+v, want it run and left", e)
		}
		if h := w.Health(); h.Running != 0 {
			t.Errorf("%d handlers count as running", h.Running)
		}
		w.Stop()
	})
}

// A probe that panics is a probe that failed.
func TestPanicOfTheStoreAtTheProbe(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.panics(func(call string) bool { return call == "load" }, errBroken)
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.Start()
		elapse(time.Minute)
		r.WantNoHandler()
		r.Store.Script(nil, nil)
		elapse(time.Minute)
		w.Stop()
		r.WantRuns("k", 1)
		r.WantEmpty()
	})
}

// A store that accepts reads but refuses writes counts as one outage, although every ping succeeds. The outage is
// reported once, and the worker is not ready until it ends.
func TestWritesAloneFailingIsOneFault(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var log basetest.Page
		r.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		r.SendMany("k", 20)
		r.Store.Script(func(call, _ string, _ store.Record) error {
			if call != "load" {
				return errBroken
			}
			return nil
		}, nil)
		w := r.Start()
		elapse(time.Minute)
		for range 318 { // until ten minutes have passed
			elapse(1700 * time.Millisecond)
			if h := w.Health(); h.Ready() || h.StoreErr == nil {
				t.Fatalf("ready %v, store error %v, while nothing can be written", h.Ready(), h.StoreErr)
			}
		}
		r.wantNacksOnlyAfterHoldTimes()
		if calls := r.Store.Asked(); calls > 8000 {
			t.Errorf("got %d calls to the store, want a back-off", calls)
		}
		r.Store.Fail(nil)
		elapse(2 * time.Minute)
		if h := w.Health(); !h.Ready() {
			t.Errorf("not ready after the fault: %+v", h)
		}
		w.Stop()
		r.WantEmpty()
		for _, text := range []string{"the store cannot be reached", "the store answers again"} {
			// Once for the outage as it is met first, before it is known that the probe proves nothing, and once for
			// the rest.
			if n := strings.Count(log.String(), text); n < 1 || n > 2 {
				t.Errorf("%q is said %d times, want once or twice", text, n)
			}
		}
	})
}
