package worker_test

import (
	"testing"
	"testing/synctest"

	"github.com/claimonce/claimonce/internal/broker/retrypolicy"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
)

type (
	fakeQueue = workertest.Queue
	order     = workertest.OrderPayload
)

var (
	elapse    = workertest.AdvanceFakeTime
	errBroken = workertest.ErrInjected
	errPlain  = workertest.ErrUnclassified
	grouped   = workertest.MessagesInGroup
	inGroup   = workertest.WithMessageGroup
	keyOf     = workertest.KeyOf
	message   = workertest.NewMessage
	of        = workertest.FilterByPrefix
	wait      = workertest.SleepContext
)

type harness struct{ *workertest.Harness }

// inBubble runs a test with a harness in a synctest bubble, which ends only when no goroutine is left.
// The test runs twice, because a worker prefetches and requeues by other rules if its queue is shared.
func inBubble(t *testing.T, f func(t *testing.T, h *harness)) {
	t.Helper()
	t.Run("exclusive", func(t *testing.T) { onExclusiveQueue(t, f) })
	t.Run("shared", func(t *testing.T) { onSharedQueue(t, f) })
}

// inCostlyBubble is for tests that take much CPU. They run on a shared queue only with the build tag "long".
var inCostlyBubble = onExclusiveQueue

// onExclusiveQueue gives the worker a source like Kafka's, whose messages no other worker can take.
func onExclusiveQueue(t *testing.T, f func(t *testing.T, h *harness)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, &harness{workertest.NewHarness(t)}) })
}

func onSharedQueue(t *testing.T, f func(t *testing.T, h *harness)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		h := &harness{workertest.NewHarness(t)}
		h.Queue.Shared = true
		f(t, h)
		h.wantDeliveries(h.Queue.Describe().MaxReceives) // SQS would have dead-lettered the message.
	})
}

// ifShared chooses an expected number by the kind of queue.
func (h *harness) ifShared(shared, exclusive int) int {
	if h.Queue.Shared {
		return shared
	}
	return exclusive
}

// wantNacksOnlyAfterHoldTimes wants no nack on an exclusive queue. On a shared one, each message must have stayed for
// its shortest hold time, and gone back without a delay.
func (h *harness) wantNacksOnlyAfterHoldTimes() {
	h.T.Helper()
	h.Queue.Mu.Lock()
	defer h.Queue.Mu.Unlock()
	for _, e := range h.Queue.Entries {
		for i, delay := range e.NackDelays {
			mean, _ := retrypolicy.ReceiveBudget{Used: i + 1, Limit: h.Queue.Describe().MaxReceives}.MaxLocalHoldTime()
			left := e.VisibleAt
			if i+1 < len(e.ReceiveTimes) {
				left = e.ReceiveTimes[i+1]
			}
			if held := left.Sub(e.ReceiveTimes[i]); !h.Queue.Shared || delay > 0 || held < mean/2 {
				h.T.Errorf("delivery %d of %s was nacked after %v, for %v", i+1, e.Message.ID, held, delay)
			}
		}
	}
}

func TestMain(m *testing.M) {
	basetest.ReduceGC()
	m.Run()
}
