package root_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue/deadletter"
)

func TestSlowListsOfRecordsShowProgress(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		for i := range 35 {
			h.seed(fmt.Sprint("order-", i), true, errReset)
		}
		for _, line := range []string{"list", "terminate --exhausted -o refund --reason test"} {
			// After an error, the records are read one at a time.
			// The error is as slow as a read, or it could end the first round before any other read has started.
			failure := awstest.FailBefore("GetItem", 400, "ErrorThatTheSDKDoesNotRetry")
			failure.Before = func(context.Context, awstest.Call) { time.Sleep(2 * time.Second) }
			h.server.Inject(failure.Once())
			removeDelay := h.server.Inject(awstest.Delay("GetItem", 2*time.Second, 0))
			_, _, stderr := h.run(line)
			removeDelay()
			wantTexts(t, stderr, "29 records read so far, about 12s left")
		}
	})
}

func TestSlowRedriveShowsProgressAndExplainsTheWaitAfterAnInterruption(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		for i := range 120 {
			e.addDeadLetter(fmt.Sprint("job-", i), deadletter.Exhausted, e.origin, "1")
		}
		e.server.Inject(awstest.Delay("ReceiveMessage", 6*time.Second, 0))
		stderr := e.interruptAfter(200*time.Second, "redrive --yes --idle 10s --limit 120 --rate 0.1 "+e.flags)
		wantTexts(t, stderr, "100 dead letters read so far", "dead letters handled so far", "releasing 108 dead")
		e.wantNoneHidden()
	}, "standard")
}
