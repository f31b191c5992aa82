package worker_test

import (
	"testing"
	"testing/synctest"

	"github.com/claimonce/claimonce/internal/away"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
)

type (
	fakeQueue = workertest.Queue
	order     = workertest.Order
)

var (
	elapse    = workertest.Elapse
	errBroken = workertest.ErrBroken
	errPlain  = workertest.ErrPlain
	grouped   = workertest.Grouped
	inGroup   = workertest.InGroup
	keyOf     = workertest.KeyOf
	message   = workertest.Message
	of        = workertest.WithPrefix
	wait      = workertest.Wait
)

type rig struct{ *workertest.Rig }

// inBubble runs a test with a rig in a synctest bubble, which ends only when no goroutine is left.
// The test runs twice, because a worker prefetches and hands back by other rules if its queue is shared.
func inBubble(t *testing.T, f func(t *testing.T, r *rig)) {
	t.Helper()
	t.Run("exclusive", func(t *testing.T) { onExclusiveQueue(t, f) })
	t.Run("shared", func(t *testing.T) { onSharedQueue(t, f) })
}

// inCostlyBubble is for tests that take much CPU. They run on a shared queue only with the build tag "long".
var inCostlyBubble = onExclusiveQueue

// onExclusiveQueue gives the worker a source like Kafka's, whose messages no other worker can take.
func onExclusiveQueue(t *testing.T, f func(t *testing.T, r *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, &rig{workertest.NewRig(t)}) })
}

func onSharedQueue(t *testing.T, f func(t *testing.T, r *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &rig{workertest.NewRig(t)}
		r.Queue.Shared = true
		f(t, r)
		r.wantDeliveries(r.Queue.Describe().MaxReceives) // SQS would have dead-lettered the message.
	})
}

// ifShared chooses an expected number by the kind of queue.
func (r *rig) ifShared(shared, exclusive int) int {
	if r.Queue.Shared {
		return shared
	}
	return exclusive
}

// wantNacksOnlyAfterHoldTimes wants no nack on an exclusive queue. On a shared one, each message must have stayed for
// its shortest hold time, and gone back without a delay.
func (r *rig) wantNacksOnlyAfterHoldTimes() {
	r.T.Helper()
	r.Queue.Mu.Lock()
	defer r.Queue.Mu.Unlock()
	for _, e := range r.Queue.Entries {
		for i, delay := range e.Delays {
			mean, _ := away.Receives{Used: i + 1, Limit: r.Queue.Describe().MaxReceives}.HoldTime()
			left := e.VisibleAt
			if i+1 < len(e.Receives) {
				left = e.Receives[i+1]
			}
			if held := left.Sub(e.Receives[i]); !r.Queue.Shared || delay > 0 || held < mean/2 {
				r.T.Errorf("delivery %d of %s was nacked after %v, for %v", i+1, e.Message.ID, held, delay)
			}
		}
	}
}

func TestMain(m *testing.M) {
	basetest.CollectLess()
	m.Run()
}
