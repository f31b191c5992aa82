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
	elapse     = workertest.AdvanceFakeTime
	errBroken  = workertest.ErrInjected
	errPlain   = workertest.ErrUnclassified
	grouped    = workertest.MessagesInGroup
	inGroup    = workertest.WithMessageGroup
	keyOf      = workertest.KeyOf
	message    = workertest.NewMessage
	withPrefix = workertest.FilterByPrefix
	wait       = workertest.SleepContext
)

type harness struct{ *workertest.Harness }

// inBubble runs f with a new harness in a synctest bubble, which waits for all its goroutines to exit. It does so
// twice, on an exclusive and on a shared queue, because the rules for prefetching and requeuing differ between them.
func inBubble(t *testing.T, f func(t *testing.T, h *harness)) {
	t.Helper()
	t.Run("exclusive", func(t *testing.T) { onExclusiveQueue(t, f) })
	t.Run("shared", func(t *testing.T) { onSharedQueue(t, f) })
}

// inCostlyBubble replaces inBubble in CPU-intensive tests. It skips the run on a shared queue unless the "long" build
// tag is set.
var inCostlyBubble = onExclusiveQueue

// onExclusiveQueue runs f with a Kafka-like source, whose messages no other worker can receive.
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
		h.wantDeliveries(h.Queue.Describe().MaxReceives) // SQS would dead-letter a message beyond this limit.
	})
}

// ifShared returns shared if the test is running on a shared queue, and exclusive otherwise.
func (h *harness) ifShared(shared, exclusive int) int {
	if h.Queue.Shared {
		return shared
	}
	return exclusive
}

// wantNacksOnlyForHandoffs checks that nothing was nacked on an exclusive queue. On a shared queue, it checks that
// each nack had no delay and came only after the message was kept for at least its minimum handoff timeout.
func (h *harness) wantNacksOnlyForHandoffs() {
	h.T.Helper()
	h.Queue.Mu.Lock()
	defer h.Queue.Mu.Unlock()
	for _, e := range h.Queue.Entries {
		for i, delay := range e.NackDelays {
			mean, _ := retrypolicy.ReceiveBudget{Used: i + 1, Limit: h.Queue.Describe().MaxReceives}.HandoffTimeout()
			left := e.VisibleAt
			if i+1 < len(e.ReceiveTimes) {
				left = e.ReceiveTimes[i+1]
			}
			if kept := left.Sub(e.ReceiveTimes[i]); !h.Queue.Shared || delay > 0 || kept < mean/2 {
				h.T.Errorf("delivery %d of %s was nacked after %v with a delay of %v", i+1, e.Message.ID, kept, delay)
			}
		}
	}
}

func TestMain(m *testing.M) {
	basetest.ReduceGC()
	m.Run()
}
