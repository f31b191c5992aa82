package worker_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store/memstore"
)

// flakyHandler is a handler whose duration and set of failing keys can be changed while a test runs.
type flakyHandler struct {
	mu    sync.Mutex
	ids   []string
	takes time.Duration
}

func (f *flakyHandler) set(takes time.Duration, ids ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ids, f.takes = ids, takes
}

func (f *flakyHandler) handle(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
	f.mu.Lock()
	ids, takes := f.ids, f.takes
	f.mu.Unlock()
	elapse(takes)
	if slices.Contains(ids, op.Key().ID) {
		return "", dedupe.RetryAfter(errPlain, time.Minute)
	}
	return "done", nil
}

func wantBlocked(t *testing.T, w *workertest.RunningWorker, n int, since time.Time) {
	t.Helper()
	h := w.Health()
	if h.BlockedGroups != n || h.BlockedSince.Sub(since).Abs() > time.Second {
		t.Errorf("%d groups blocked since %v, want %d since %v", h.BlockedGroups, h.BlockedSince, n, since)
	}
}

func TestHealthReportsBlockedGroups(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		var f flakyHandler
		h.Handle = f.handle
		f.set(0, "a", "b")
		w := h.StartWorker()
		elapse(time.Second)
		wantBlocked(t, w, 0, time.Time{})
		first := time.Now()
		h.Queue.Send(grouped("ga", "a", "a2")...)
		h.Queue.Send(message("alone", `{"amount":1}`))
		elapse(30 * time.Second)
		h.Queue.Send(grouped("gb", "b", "b2")...)
		elapse(30 * time.Second)
		wantBlocked(t, w, 2, first)
		elapse(2 * time.Minute) // Both heads fail again, which must not reset BlockedSince.
		wantBlocked(t, w, 2, first)
		f.set(0)
		elapse(3 * time.Minute)
		wantBlocked(t, w, 0, time.Time{})
		w.Stop()
		h.WantQueueEmpty()
	})
}

// A worker is not notified when another worker finishes the head of a blocked group. It stops reporting the group as
// blocked when it receives a later message from that group, or after a timeout.
func TestBlockedGroupIsClearedIfHeadCompletesElsewhere(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		var f flakyHandler
		h.Handle = f.handle
		f.set(0, "a", "b")
		began := time.Now()
		h.Queue.Send(grouped("ga", "a")...)
		h.Queue.Send(grouped("gb", "b")...)
		w := h.StartWorker()
		elapse(10 * time.Second)
		h.Queue.Mu.Lock()
		for _, e := range h.Queue.Entries {
			h.Queue.RemoveLocked(e)
		}
		h.Queue.Mu.Unlock()
		f.set(5*time.Second, "a2")
		h.Queue.Send(message("ends-the-receive-that-saw-the-heads", `{"amount":1}`))
		elapse(time.Second)
		h.Queue.Send(grouped("ga", "a2")...)
		elapse(time.Second)
		wantBlocked(t, w, 1, began) // Only gb is blocked, because ga has a new head that is running.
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

// A group is still reported as blocked if its head is delayed for longer than the messages behind it.
func TestGroupStaysBlockedWhileItsHeadIsDelayed(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Queue.Faults.NackLatency = time.Second // Ensure that the head is redelivered without its successor.
		h.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			if h.RunCount("a") == 1 {
				return "", dedupe.RetryAfter(errPlain, time.Minute)
			}
			return "", dedupe.RetryAfter(errPlain, time.Hour)
		}
		first := time.Now()
		h.Queue.Send(grouped("g", "a", "b")...)
		w := h.StartWorker()
		elapse(30 * time.Minute)
		if n := len(h.Queue.EntryByID("m-b").ReceiveTimes); n != 1 {
			t.Errorf("b was received %d times, want once for the test to be meaningful", n)
		}
		wantBlocked(t, w, 1, first)
		w.Stop()
	})
}

// Not every broker assigns message IDs.
func TestBlockedGroupsAreTrackedWithoutMessageIDs(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		var f flakyHandler
		h.Handle = f.handle
		f.set(0, "a")
		first := time.Now()
		for _, m := range grouped("g", "a", "b") {
			m.ID = ""
			h.Queue.Send(m)
		}
		w := h.StartWorker()
		elapse(90 * time.Second)
		wantBlocked(t, w, 1, first)
		f.set(0)
		elapse(2 * time.Minute)
		wantBlocked(t, w, 0, time.Time{})
		w.Stop()
		h.WantQueueEmpty()
	})
}

// manyGroups is a source that delivers one message from each of n groups and never redelivers.
type manyGroups struct{ n, given int }

func (g *manyGroups) Receive(ctx context.Context, limit int) (msgs []*queue.Message, err error) {
	for ; len(msgs) < limit && g.given < g.n; g.given++ {
		m := inGroup(fmt.Sprint("g", g.given), message(fmt.Sprint("k", g.given), `{"amount":1}`))
		msgs = append(msgs, &m)
	}
	if len(msgs) == 0 {
		<-ctx.Done()
		err = ctx.Err()
	}
	return msgs, err
}

func (*manyGroups) Settle(context.Context, *queue.Message, queue.Settlement) (bool, error) {
	return false, nil
}

func (*manyGroups) Extend(context.Context, *queue.Message) error { return nil }

func (*manyGroups) Describe() queue.Capabilities { return queue.Capabilities{} }

func (*manyGroups) Close(context.Context) error { return nil }

func TestBlockedGroupsAreBounded(t *testing.T) {
	basetest.SkipIfShort(t)
	inCostlyBubble(t, func(t *testing.T, r *harness) {
		r.Handle = workertest.HandlerFailingWith(dedupe.RetryAfter(errPlain, time.Hour))
		c, err := workertest.NewConsumer(workertest.Operation, &manyGroups{n: 10_200}, memstore.New(),
			consumer.JSON(r.CountAndHandle), consumer.Config{Recovery: dedupe.AtLeastOnce()})
		if err != nil {
			t.Fatal(err)
		}
		w := workertest.StartWorker(t, c)
		elapse(10 * time.Minute)
		if h := w.Health(); h.BlockedGroups != 10_000 {
			t.Errorf("%d groups blocked, want the limit of 10,000", h.BlockedGroups)
		}
		w.Stop()
	})
}
