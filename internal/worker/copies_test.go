package worker_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
)

// Copies of one key wait for each other in memory: one claim, and one claim more for each replay, none of them busy.
func TestCopiesOfAKeyMeetInMemory(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = workertest.Blocks(time.Second)
		for i := range 4 {
			m := message("k", `{"amount":1}`)
			m.ID = fmt.Sprint("copy", i)
			r.Queue.Send(m)
		}
		r.Work(5 * time.Second)
		r.WantRuns("k", 1)
		r.WantEmpty()
		if got := r.Store.CallsFor("k"); got != 1+1+3 {
			t.Errorf("%d calls to the store, want a claim, a completion and three replays", got)
		}
		if n := r.Queue.Count("nack"); n != 0 {
			t.Errorf("%d copies were handed back, want none", n)
		}
	})
}

func TestCopyOfAFailedKeyDoesNotRunBeforeItsDelay(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var at []time.Time
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			at = append(at, time.Now())
			elapse(time.Second)
			if len(at) == 1 {
				return "", dedupe.RetryAfter(errPlain, time.Minute)
			}
			return "done", nil
		}
		again := message("k", `{"amount":1}`)
		again.ID = "copy"
		r.Queue.Send(message("k", `{"amount":1}`), again)
		r.Work(5 * time.Minute)
		r.WantRuns("k", 2)
		r.WantEmpty()
		if len(at) == 2 && at[1].Sub(at[0]) < time.Minute {
			t.Errorf("the second attempt started %v after the first, want the delay of a minute kept", at[1].Sub(at[0]))
		}
	})
}

// Messages behind a slow head are nacked, so that they do not fill the worker.
func TestCopyBehindALongHeadIsHandedBack(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "k" {
				elapse(time.Hour)
			}
			return "done", nil
		}
		send := func(id string) {
			m := message("k", `{"amount":1}`)
			m.ID = id
			r.Queue.Send(m)
		}
		send("head")
		send("early")
		w := r.Start()
		elapse(9 * time.Second)
		if n := r.Queue.Count("nack"); n != 0 {
			t.Errorf("%d handed back after 9s, want it to wait", n)
		}
		elapse(2 * time.Second)
		got := r.First("early")
		if got.Disposition != queue.Nacked || got.Outcome != dedupe.OutcomeBusy || got.HandedBack ||
			got.Delay < 10*time.Second {
			t.Errorf("told %+v, want it busy and nacked for as long as the head has run", got)
		}
		elapse(10 * time.Minute)
		send("late")
		elapse(time.Millisecond)
		if got := r.First("late"); got.Delay < 10*time.Minute {
			t.Errorf("told %+v, want it handed back at once for as long as the head has run", got)
		}
		elapse(3 * time.Hour)
		w.Stop()
		r.WantRuns("k", 1)
		r.WantEmpty()
		if n := len(r.Queue.Entry("early").Receives); n > 12 {
			t.Errorf("received %d times in an hour, want the logarithm", n)
		}
		if got := r.Store.CallsFor("k"); got > 2+2+2*60*3 {
			t.Errorf("%d calls to the store", got)
		}
	})
}

// Copies of a key in different groups cannot wait for each other without stopping a group: the later one goes back.
func TestCopiesInDifferentGroups(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = workertest.Blocks(5 * time.Second)
		m1, m2 := inGroup("g1", message("k", `{"amount":1}`)), inGroup("g2", message("k", `{"amount":1}`))
		m1.ID, m2.ID = "one", "two"
		r.Queue.Send(m1)
		w := r.Start()
		elapse(time.Second)
		calls := r.Store.CallsFor("k")
		r.Queue.Send(m2)
		elapse(time.Millisecond)
		e := r.First("two")
		if e.Disposition != queue.Nacked || e.Outcome != dedupe.OutcomeBusy || e.Delay < time.Second {
			t.Errorf("told %+v, want it busy", e)
		}
		if got := r.Store.CallsFor("k"); got != calls {
			t.Errorf("%d calls to the store for the copy, want none: both are in this process", got-calls)
		}
		elapse(time.Minute)
		w.Stop()
		r.WantRuns("k", 1)
		r.WantEmpty()
	})
}
