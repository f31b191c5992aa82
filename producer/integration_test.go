//go:build integration

package producer_test

import (
	"os"
	"testing"
)

func TestJobsThatAreEnqueuedTwiceRunOnceOnApacheKafka(t *testing.T) {
	t.Parallel()
	if os.Getenv("CLAIMONCE_KAFKA_BROKERS") == "" {
		t.Skip("CLAIMONCE_KAFKA_BROKERS is not set: see tests/tools/kafka/README.md")
	}
	brokers, topic := createTopic(t)
	enqueueTwiceAndWork(t, openTopic(t, brokers, topic))
}
