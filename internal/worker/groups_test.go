package worker_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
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
	"github.com/claimonce/claimonce/store/memory"
)

// late answers a receive of one message only after a while, as over a slow connection.
type late struct {
	*fakeQueue

	id    string
	after time.Duration
	was   atomic.Bool
}

func (l *late) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	msgs, err := l.fakeQueue.Receive(ctx, limit)
	if len(msgs) > 0 && msgs[0].ID == l.id && !l.was.Swap(true) {
		elapse(l.after)
	}
	return msgs, err
}

// failsOnce gives a handler whose first run of a key takes so long, and fails with a retry after a while.
func (r *rig) failsOnce(
	id string, takes, again time.Duration,
) func(context.Context, *dedupe.Operation, order) (string, error) {
	return func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
		if op.Key().ID == id && r.Ran(id) == 1 {
			elapse(takes)
			return "", dedupe.RetryAfter(errPlain, again)
		}
		return "done", nil
	}
}

// The head fails while the source is already delivering the next message. That message must wait for the head, although
// the worker holds nothing of its group when it arrives.
func TestWhatWasGivenOutBehindAHeldHeadDoesNotOvertakeIt(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Queue.Eager = true
		r.Source = &late{fakeQueue: r.Queue, id: "m-b", after: time.Second}
		r.Handle = r.failsOnce("a", 500*time.Millisecond, 10*time.Second)
		r.Queue.Send(grouped("g", "a")...)
		w := r.Start()
		elapse(100 * time.Millisecond)
		r.Queue.Send(grouped("g", "b", "c")...)
		elapse(time.Minute)
		w.Stop()
		if got := r.Order(); !slices.Equal(got, []string{"a", "a", "b", "c"}) {
			t.Errorf("ran %q, want the head again first", got)
		}
		for _, id := range []string{"m-b", "m-c"} {
			if got := r.Queue.Entry(id).Delays; len(got) != 1 || got[0] < 9*time.Second {
				t.Errorf("%s went back for %v, want once, for as long as the head stays away", id, got)
			}
		}
		r.WantEmpty()
	})
}

// A message arrives too early, and its nack outlasts the head's delay. Later messages must still wait for it.
func TestNothingOvertakesWhatCameTooEarly(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Queue.Eager = true
		r.Source = &late{fakeQueue: r.Queue, id: "m-b", after: time.Second}
		r.Queue.Faults.Nack = func(m *queue.Message) error {
			if m.ID == "m-b" {
				elapse(20 * time.Second)
			}
			return nil
		}
		r.Handle = r.failsOnce("a", 500*time.Millisecond, 10*time.Second)
		r.Queue.Send(grouped("g", "a")...)
		w := r.Start()
		elapse(100 * time.Millisecond)
		r.Queue.Send(grouped("g", "b")...)
		elapse(15 * time.Second)
		r.Queue.Send(grouped("g", "c")...)
		elapse(time.Minute)
		w.Stop()
		if got := r.Order(); !slices.Equal(got, []string{"a", "a", "b", "c"}) {
			t.Errorf("ran %q, want all in order", got)
		}
		r.WantEmpty()
	})
}

// A Receive may block for hours. Its messages must not count as fetched before the head was nacked. Otherwise every
// worker that once held the head would nack them and use up their receives.
func TestAHeadThatWasDoneElsewhereCostsNoReceives(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "a" {
				return "", dedupe.RetryAfter(errPlain, time.Second)
			}
			return "done", nil
		}
		r.Queue.Send(grouped("g", "a")...)
		w := r.Start()
		elapse(100 * time.Millisecond)
		r.Queue.Mu.Lock()
		r.Queue.Done(r.Queue.Entries[0])
		r.Queue.Mu.Unlock()
		elapse(time.Minute)
		r.Queue.Send(grouped("g", "b")...)
		elapse(time.Second)
		w.Stop()
		r.WantRuns("b", 1)
		if n := len(r.Queue.Entry("m-b").Receives); n != 1 {
			t.Errorf("b was received %d times, want once", n)
		}
	})
}

// A running head's visibility timeout ends, so the same worker receives it and its successors again. The head stays
// first after they have all been nacked and redelivered.
func TestAHeadThatComesBehindItselfStaysAhead(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Queue.Faults.Extend = func(m *queue.Message) error {
			if m.ID == "m-a" {
				return errBroken
			}
			return nil
		}
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID != "a" || r.Ran("a") == 3 {
				return "done", nil
			}
			if r.Ran("a") == 1 {
				elapse(100 * time.Second)
			}
			return "", dedupe.RetryAfter(errPlain, time.Second)
		}
		r.Queue.Send(grouped("g", "a", "b", "c")...)
		r.Work(time.Hour)
		if got := r.Order(); !slices.Equal(got, []string{"a", "a", "a", "b", "c"}) {
			t.Errorf("ran %q, want the order kept", got)
		}
		r.WantEmpty()
	})
}

// If a nack fails, the message returns after its visibility timeout. Its successors must not run earlier.
func TestGroupWaitsForAMessageWhoseNackFailed(t *testing.T) {
	for failing, next := range map[string]string{"m-a": "m-b", "m-b": "m-c"} {
		inBubble(t, func(t *testing.T, r *rig) {
			r.Queue.Eager = true // this source does not keep it back
			r.Queue.Faults.Nack = func(m *queue.Message) error {
				if m.ID == failing {
					return errBroken
				}
				return nil
			}
			r.Handle = r.failsOnce("a", 0, time.Second)
			r.Queue.Send(grouped("g", "a", "b", "c")...)
			r.Work(5 * time.Minute)
			if got := r.Order(); !slices.Equal(got, []string{"a", "a", "b", "c"}) {
				t.Errorf("ran %q, want the head twice, then the others in order", got)
			}
			if got := r.Queue.Entry(next).Delays; len(got) == 0 || got[0] < 30*time.Second {
				t.Errorf("%s went back for %v, want the visibility of 30 s", next, got)
			}
			r.WantEmpty()
		})
	}
}

// A message joins its lane after the head was nacked, while the successors are still being nacked.
func TestWhatComesWhileAGroupGoesBackDoesNotOvertake(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Queue.Eager = true
		r.Queue.Faults.NackTakes = 2 * time.Second
		r.Handle = r.failsOnce("a", 0, 10*time.Second)
		r.Queue.Send(grouped("g", "a", "b")...)
		w := r.Start()
		elapse(3 * time.Second)
		r.Queue.Send(grouped("g", "c")...)
		elapse(time.Minute)
		w.Stop()
		if got := r.Order(); !slices.Equal(got, []string{"a", "a", "b", "c"}) {
			t.Errorf("ran %q, want the head again first", got)
		}
		r.WantEmpty()
	})
}

// A store outage does not count as the head's running time, so it does not lengthen the successors' delay.
func TestAnOutageIsNotTheHeadsTime(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			elapse(5 * time.Second)
			return "done", nil
		}
		r.Store.Fail(errBroken)
		r.Queue.Eager = true
		r.Queue.Send(grouped("g", "a", "b")...)
		w := r.Start()
		elapse(10 * time.Minute)
		r.Store.Fail(nil)
		for r.Ran("a") == 0 {
			elapse(time.Second)
		}
		r.Queue.Send(grouped("g", "c")...) // the lane looks at itself
		elapse(20 * time.Second)
		w.Stop()
		if got := r.Order(); !slices.Equal(got, []string{"a", "b", "c"}) {
			t.Errorf("ran %q, want all within 20 s", got)
		}
		if n := r.Queue.Count("nack"); n != 0 {
			t.Errorf("%d handed back, want none", n)
		}
		r.WantEmpty()
	})
}

// failures are the keys that fail now, and how long a handler takes.
type failures struct {
	mu    sync.Mutex
	ids   []string
	takes time.Duration
}

func (f *failures) set(takes time.Duration, ids ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ids, f.takes = ids, takes
}

func (f *failures) handle(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
	f.mu.Lock()
	ids, takes := f.ids, f.takes
	f.mu.Unlock()
	elapse(takes)
	if slices.Contains(ids, op.Key().ID) {
		return "", dedupe.RetryAfter(errPlain, time.Minute)
	}
	return "done", nil
}

func wantBlocked(t *testing.T, w *workertest.Worker, n int, since time.Time) {
	t.Helper()
	h := w.Health()
	if h.BlockedGroups != n || h.BlockedSince.Sub(since).Abs() > time.Second {
		t.Errorf("%d groups blocked since %v, want %d since %v", h.BlockedGroups, h.BlockedSince, n, since)
	}
}

func TestBlockedGroups(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var f failures
		r.Handle = f.handle
		f.set(0, "a", "b")
		w := r.Start()
		elapse(time.Second)
		wantBlocked(t, w, 0, time.Time{})
		first := time.Now()
		r.Queue.Send(grouped("ga", "a", "a2")...)
		r.Queue.Send(message("alone", `{"amount":1}`))
		elapse(30 * time.Second)
		r.Queue.Send(grouped("gb", "b", "b2")...)
		elapse(30 * time.Second)
		wantBlocked(t, w, 2, first)
		elapse(2 * time.Minute) // each has failed again: still since the first time
		wantBlocked(t, w, 2, first)
		f.set(0)
		elapse(3 * time.Minute)
		wantBlocked(t, w, 0, time.Time{})
		w.Stop()
		r.WantEmpty()
	})
}

// A worker is not told when another finishes a head. It forgets that head when it sees a later message, if not before.
func TestBlockedGroupsAreForgotten(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var f failures
		r.Handle = f.handle
		f.set(0, "a", "b")
		began := time.Now()
		r.Queue.Send(grouped("ga", "a")...)
		r.Queue.Send(grouped("gb", "b")...)
		w := r.Start()
		elapse(10 * time.Second)
		r.Queue.Mu.Lock()
		for _, e := range r.Queue.Entries {
			r.Queue.Done(e)
		}
		r.Queue.Mu.Unlock()
		f.set(5*time.Second, "a2")
		r.Queue.Send(message("ends-the-receive-that-saw-the-heads", `{"amount":1}`))
		elapse(time.Second)
		r.Queue.Send(grouped("ga", "a2")...)
		elapse(time.Second)
		wantBlocked(t, w, 1, began) // gb: ga has another head, which runs
		elapse(5 * time.Second)
		wantBlocked(t, w, 2, began)
		f.set(0)
		elapse(2 * time.Minute)
		wantBlocked(t, w, 1, began)
		elapse(10 * time.Minute)
		wantBlocked(t, w, 0, time.Time{})
		w.Stop()
	})
}

// A head whose delay outlasts its successors' delays is still remembered.
func TestAGroupIsBlockedForAsLongAsItsHeadStaysAway(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Queue.Faults.NackTakes = time.Second // so that the head comes again alone
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			if r.Ran("a") == 1 {
				return "", dedupe.RetryAfter(errPlain, time.Minute)
			}
			return "", dedupe.RetryAfter(errPlain, time.Hour)
		}
		first := time.Now()
		r.Queue.Send(grouped("g", "a", "b")...)
		w := r.Start()
		elapse(30 * time.Minute)
		if n := len(r.Queue.Entry("m-b").Receives); n != 1 {
			t.Errorf("b was received %d times, so that this says nothing", n)
		}
		wantBlocked(t, w, 1, first)
		w.Stop()
	})
}

// Not every broker gives its messages ids.
func TestBlockedGroupsOfMessagesWithoutIDs(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var f failures
		r.Handle = f.handle
		f.set(0, "a")
		first := time.Now()
		for _, m := range grouped("g", "a", "b") {
			m.ID = ""
			r.Queue.Send(m)
		}
		w := r.Start()
		elapse(90 * time.Second)
		wantBlocked(t, w, 1, first)
		f.set(0)
		elapse(2 * time.Minute)
		wantBlocked(t, w, 0, time.Time{})
		w.Stop()
		r.WantEmpty()
	})
}

// manyGroups hands out one message of each of n groups, and takes them back for good.
type manyGroups struct{ n, given int }

func (s *manyGroups) Receive(ctx context.Context, limit int) (msgs []*queue.Message, err error) {
	for ; len(msgs) < limit && s.given < s.n; s.given++ {
		m := inGroup(fmt.Sprint("g", s.given), message(fmt.Sprint("k", s.given), `{"amount":1}`))
		msgs = append(msgs, &m)
	}
	if len(msgs) == 0 {
		<-ctx.Done()
		err = ctx.Err()
	}
	return msgs, err
}

func (*manyGroups) Settle(context.Context, *queue.Message, queue.Disposal) (bool, error) {
	return false, nil
}
func (*manyGroups) Extend(context.Context, *queue.Message) error { return nil }

func (*manyGroups) Describe() queue.Traits      { return queue.Traits{} }
func (*manyGroups) Close(context.Context) error { return nil }

func TestBlockedGroupsAreBounded(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			return "", dedupe.RetryAfter(errPlain, time.Hour)
		}
		c, err := consumer.New(workertest.Operation, &manyGroups{n: 10_200}, memory.New(),
			consumer.JSON(r.Run), consumer.Config{OnAbandoned: dedupe.Rerun})
		if err != nil {
			t.Fatal(err)
		}
		w := workertest.StartWorker(t, c)
		elapse(10 * time.Minute)
		if h := w.Health(); h.BlockedGroups != 10_000 {
			t.Errorf("%d groups blocked, want the bound of 10,000", h.BlockedGroups)
		}
		w.Stop()
	})
}

func TestPendingSkipIsForGroupsOnly(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.OnAbandoned, r.Config.PendingGroups = dedupe.Reconcile, consumer.PendingSkip
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if strings.HasPrefix(op.Key().ID, "bad") {
				return "", errPlain
			}
			return "done", nil
		}
		r.Queue.Send(message("bad-alone", `{"amount":1}`))
		r.Queue.Send(grouped("g", "bad-head", "next")...)
		w := r.Start()
		elapse(time.Second)
		w.Stop()
		if e := r.First("m-bad-alone"); e.Disposition != queue.Nacked {
			t.Errorf("told %+v, want what has no group to wait", e)
		}
		d := r.WantDead("m-bad-head", deadletter.Pending)
		if !strings.Contains(d.Detail, "resolve the record") || d.KeyHash == "" || d.Attempts != 1 {
			t.Errorf("dead letter %+v, want what to do, the key and the attempts", d.Disposal)
		}
		rec := r.Store.Record(keyOf("bad-head"))
		if rec.State != store.StateUnknown ||
			rec.NeedsAttention&store.AttentionUnknown == 0 || rec.AttentionAt.IsZero() {
			t.Errorf("record %+v, want it unknown and listed", rec)
		}
		r.WantRuns("next", 1)
	})
}

func TestPendingGroupsNames(t *testing.T) {
	t.Parallel()
	for p, want := range map[consumer.PendingGroups]string{
		consumer.PendingBlock: "block", consumer.PendingSkip: "skip", 7: "PendingGroups(7)",
	} {
		if p.String() != want {
			t.Errorf("got %q, want %q", p.String(), want)
		}
	}
	_, err := consumer.New(workertest.Operation, workertest.NewQueue(time.Minute), memory.New(), consumer.Raw(nil),
		consumer.Config{
			OnAbandoned: dedupe.Rerun, Advanced: consumer.Advanced{PendingGroups: 7},
		})
	if err == nil || !strings.Contains(err.Error(), "PendingBlock or PendingSkip") {
		t.Errorf("got %v, want the choices named", err)
	}
}
