package consumer_test

import (
	"testing"
	"testing/synctest"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
)

type (
	order     = workertest.OrderPayload
	logBuffer = basetest.SyncBuffer
)

const (
	operation  = workertest.Operation
	secretCard = workertest.SecretCard
	secretKey  = workertest.SecretKey
)

var (
	attr      = workertest.MessageAttribute
	attrs     = workertest.AttributeReplacer
	elapse    = workertest.AdvanceFakeTime
	errBroken = workertest.ErrInjected
	errPlain  = workertest.ErrUnclassified
	keyOf     = workertest.KeyOf
	message   = workertest.NewMessage
	wait      = workertest.SleepContext
)

type harness struct{ *workertest.Harness }

// inBubble runs f with a new harness in a synctest bubble and waits for all goroutines in the bubble to exit.
func inBubble(t *testing.T, f func(t *testing.T, h *harness)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, &harness{workertest.NewHarness(t)}) })
}

func TestMain(m *testing.M) {
	basetest.ReduceGC()
	m.Run()
}
