package kafka_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
)

// This follows docs/kafka.md#retry-topics: one rolling deploy adds only the topic, and a later one is rolled back.
func retriesRunAfterRollbackThatKeepsTheTopic(t *testing.T, x *fixture) {
	x.handle = func(_ context.Context, op *dedupe.Operation, _ *queue.Message) error {
		if op.Attempt() == 1 {
			return dedupe.RetryAfter(errors.New("later"), 31*time.Second)
		}
		return nil
	}
	retry := x.kafka.Retry
	x.kafka.Retry = ""
	running := x.start()
	x.await("the first version has started", time.Minute, func() bool { return len(x.committed()) == 1 })
	deploy := func() {
		next := x.start()
		running.stop()
		running = next
	}
	x.kafka.Retry = retry
	deploy()
	deploy() // the change that will be rolled back
	x.produceJobs(0, 3)
	x.await("the records are in the retry topic", time.Minute, func() bool { return x.committed()[0] == 3 })
	deploy() // the rollback
	x.await("the retries have run", 2*time.Minute, func() bool { return len(x.ran()) == 3 })
	x.wantRanOnce(3)
	basetest.WantEqual(t, "dead letters", len(x.dead()), 0)
}
