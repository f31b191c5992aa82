package worker_test

import (
	"testing"
	"testing/synctest"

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
func inBubble(t *testing.T, f func(t *testing.T, r *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, &rig{workertest.NewRig(t)}) })
}

func TestMain(m *testing.M) {
	basetest.CollectLess()
	m.Run()
}
