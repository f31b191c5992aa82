//go:build long && !race

package flow_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/localstack/awstest"
)

func TestSlowQueueKeepsHandlersBusy(t *testing.T) {
	t.Parallel()
	const n, sqsCall, write = 3000, 50 * time.Millisecond, 5 * time.Millisecond
	withHarness(t, harnessConfig{}, func(w *harness) {
		w.add(n, 0, "")
		w.undelay()
		ofSQS := awstest.Delay("", sqsCall/2, sqsCall/2)
		ofSQS.Match = func(c awstest.Call) bool { return c.Service == "sqs" }
		w.server.Inject(ofSQS)
		w.server.Inject(awstest.Delay("", write/2, write/2))
		w.start(1, consumer.Config{})
		w.await(n)
		w.atLeast("throughput relative to ideal: SQS 50 ms, DynamoDB 5 ms, no work, 16 workers", w.busy(write)/16, 0.95)
	})
}
