package ratelimit_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/ratelimit"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
)

var elapse = workertest.AdvanceFakeTime

type harness struct{ *workertest.Harness }

// inBubble runs f with a new harness in a synctest bubble, which waits for all its goroutines to exit.
func inBubble(t *testing.T, f func(t *testing.T, h *harness)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, &harness{workertest.NewHarness(t)}) })
}

func setRateLimit(t *testing.T, h *harness, perSecond float64) {
	t.Helper()
	keys, err := ratelimit.New(ratelimit.Config{PerSecond: perSecond})
	if err != nil {
		t.Fatal(err)
	}
	h.Config.TenantLimiter, h.Config.Tenant = keys, consumer.TenantAttribute("Tenant")
}

// A tenant that floods the queue with new keys is throttled while other tenants continue. Throttling neither
// dead-letters messages nor counts as an attempt.
func TestFloodingTenantIsSlowedDown(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		setRateLimit(t, h, 10)
		const flood = 1500
		for i := range flood {
			h.Queue.Send(workertest.TenantMessage("loud", fmt.Sprint("l", i)))
		}
		w := h.StartWorker()
		elapse(time.Second)
		for i := range 10 {
			h.Queue.Send(workertest.TenantMessage("quiet", fmt.Sprint("q", i)))
		}
		elapse(2 * time.Second)
		for i := range 10 {
			h.WantRuns(fmt.Sprint("q", i), 1)
		}
		elapse(57 * time.Second)
		if n := len(h.IDsInRunOrder()) - 10; n < 300 || n > 60*10+10+26 {
			t.Errorf("%d operations of the loud tenant ran in a minute, want between 300 and about 600", n)
		}
		elapse(2 * time.Hour)
		c := w.Counts()
		w.Stop()
		h.WantQueueEmpty()
		most := 0
		for i := range flood {
			id := fmt.Sprint("l", i)
			h.WantRuns(id, 1)
			key := dedupe.Key{Tenant: "loud", Operation: workertest.Operation, ID: id}
			if rec := h.Store.PeekRecord(key); rec.Retry.Attempt != 1 {
				t.Errorf("%s has %d attempts, want 1", id, rec.Retry.Attempt)
			}
			most = max(most, len(h.Queue.EntryByID("m-"+id).ReceiveTimes))
		}
		if most > 10 {
			t.Errorf("a message was received %d times, want at most 10 to stay below the queue's receive limit", most)
		}
		if c.RateLimited == 0 {
			t.Error("no deliveries were counted as rate limited")
		}
	})
}

// Duplicates and retries do not create a new key, so they are exempt from the tenant's limit.
func TestKnownKeysAreNotLimited(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		setRateLimit(t, h, 0.001)
		h.Queue.Send(workertest.TenantMessage("a", "k"))
		w := h.StartWorker()
		elapse(time.Second)
		h.Queue.Send(workertest.TenantMessage("a", "new"))
		elapse(time.Second)
		for i := range 50 {
			m := workertest.TenantMessage("a", "k")
			m.ID = fmt.Sprint("copy", i)
			h.Queue.Send(m)
		}
		elapse(time.Second)
		if n := h.Queue.UnsettledCount(); n != 1 {
			t.Errorf("%d messages are left after a second, want the one with a new key", n)
		}
		if e := h.FirstEvent("copy49"); !e.Skipped || e.RateLimited {
			t.Errorf("got %+v, want a replay that did not wait", e)
		}
		if e := h.FirstEvent("m-new"); e.Disposition != queue.Nacked || !e.RateLimited || e.Delay < 15*time.Minute {
			t.Errorf("got %+v, want it requeued until its tenant can create a key", e)
		}
		w.Stop()
		h.WantRuns("new", 0)
	})
}

// If only a few messages exceed the limit, they wait in the worker instead of being redelivered. They do not delay
// shutdown.
func TestRateLimitedMessagesWaitInWorker(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		setRateLimit(t, h, 1)
		for i := range 5 {
			h.Queue.Send(workertest.TenantMessage("a", fmt.Sprint("k", i)))
		}
		w := h.StartWorker()
		elapse(6 * time.Second)
		for i := range 5 {
			h.WantRuns(fmt.Sprint("k", i), 1)
			if n := len(h.Queue.EntryByID(fmt.Sprint("m-k", i)).ReceiveTimes); n != 1 {
				t.Errorf("k%d was received %d times, want once", i, n)
			}
		}
		for i := range 3 {
			h.Queue.Send(workertest.TenantMessage("a", fmt.Sprint("late", i)))
		}
		elapse(500 * time.Millisecond)
		if took := w.Stop(); took != 0 {
			t.Errorf("shutdown took %v, want it not to wait for rate-limited messages", took)
		}
		if dead := h.Queue.DeadLetters(); len(dead) != 0 {
			t.Errorf("dead letters: %+v", dead)
		}
	})
}

// faultyLimiter is a faulty custom limiter. Reserve panics for the configured number of calls, and after that grants
// every reservation regardless of the maximum wait.
type faultyLimiter struct {
	calls atomic.Int32
	fails int32
}

func (*faultyLimiter) Available(string) bool { return false }

func (*faultyLimiter) Consume(string) {}

func (l *faultyLimiter) Reserve(string, time.Duration) (time.Duration, bool) {
	if l.calls.Add(1) <= l.fails {
		panic("not ready")
	}
	return time.Second, true
}

// A limiter that panics or makes every message wait must not block the worker: each waiting message must release the
// capacity that it took.
func TestFaultyLimiterDoesNotBlockWorker(t *testing.T) {
	for _, fails := range []int32{0, 6} {
		t.Run(fmt.Sprint("fails ", fails), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *harness) {
				r.Config.TenantLimiter = &faultyLimiter{fails: fails}
				r.SendMany("k", 12)
				w := r.StartWorker()
				elapse(10 * time.Minute)
				if h := w.Health(); h.InFlight != 0 {
					t.Errorf("health %+v, want nothing in flight after ten minutes", h)
				}
				w.Stop()
				r.WantQueueEmpty()
			})
		})
	}
}
