//go:build integration

package producer_test

import (
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/producer"
)

func needKafka(t *testing.T) {
	t.Helper()
	if os.Getenv("CLAIMONCE_KAFKA_BROKERS") == "" {
		t.Skip("CLAIMONCE_KAFKA_BROKERS is not set: see tests/tools/kafka/README.md")
	}
}

func TestJobsThatAreEnqueuedTwiceRunOnceOnApacheKafka(t *testing.T) {
	t.Parallel()
	needKafka(t)
	brokers, topic := createTopic(t, nil)
	enqueueTwiceAndWork(t, openTopic(t, brokers, topic))
}

func TestOnlyTheOversizedJobMissesASmallTopicOnApacheKafka(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	needKafka(t)
	brokers, topic := createTopic(t, map[string]*string{"max.message.bytes": new(smallLimit)})
	b, jobs := openTopic(t, brokers, topic), bulkyInvoices(10_000, 500)
	basetest.Must(t, producer.Enqueue(t.Context(), b.sender, topic, jobs...))
	basetest.WantEqual(t, "records", countRecords(t, brokers, topic), 10_000)

	jobs[42].Body = bulkyInvoices(1, 700<<10)[0].Body
	err := producer.Enqueue(t.Context(), b.sender, topic, jobs[:100]...)
	wantError(t, err, "job 43 of 100", "max.message.bytes")
	basetest.WantEqual(t, "jobs that the error names", strings.Count(err.Error(), " of 100"), 1)
	basetest.WantEqual(t, "records", countRecords(t, brokers, topic), 10_099)
}

func countRecords(t *testing.T, brokers []string, topic string) (n int64) {
	t.Helper()
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(brokers...))
	basetest.Must(t, err)
	defer admin.Close()
	ends, err := admin.ListEndOffsets(t.Context(), topic)
	basetest.Must(t, err)
	ends.Each(func(end kadm.ListedOffset) { n += end.Offset })
	return n
}
