package kafka_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

func jobWithTimestampInMicroseconds() *kgo.Record {
	r := job("k", "job-1", 0)
	r.Timestamp = time.UnixMilli(time.Now().UnixMicro())
	return r
}

func TestRecordDatedAfterTheYear9999IsRetried(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.kafka.Retry = "retry"
		x.handle = func(_ context.Context, op *dedupe.Operation, _ *queue.Message) error {
			if op.Attempt() == 1 {
				return dedupe.RetryAfter(errors.New("later"), time.Minute)
			}
			return nil
		}
		x.start()
		x.produce(jobWithTimestampInMicroseconds())
		x.await("the retry has run", 2*time.Minute, func() bool { return len(x.ran()) == 1 })
		basetest.WantEqual(t, "records in the retry topic", x.PartitionInfo("retry", 0).HighWatermark, 1)
	})
}

func oldTimestampInMicrosecondsIsRejected(t *testing.T, x *fixture) {
	x.produceDated("old", time.UnixMilli(time.Now().AddDate(0, -2, 0).UnixMicro()))
	x.produceDated("new", time.UnixMilli(time.Now().UnixMicro()))
	x.startGroupAtBeginning(1)
	x.start()
	x.await("the records are settled", time.Minute, func() bool { return x.committed()[0] == 2 })
	x.wantRanOnce(1)
	dead := x.dead()
	if len(dead) != 1 || string(dead[0].Key) != "old" {
		t.Fatalf("got %d dead letters, want only the old record", len(dead))
	}
	basetest.WantEqual(t, "the reason", header(dead[0], deadletter.AttributeReason), deadletter.OlderThanWindow)
}

// Both records were resent six days ago, and the keys of their first copies have expired since.
func creationTimeKeepsRewindFromPayingAgain(t *testing.T, x *fixture) {
	dated, undated := job("a", "dated", 0), job("b", "undated", 0)
	dated.Timestamp, undated.Timestamp = time.Now().AddDate(0, 0, -6), time.Now().AddDate(0, 0, -6)
	dated.Headers = append(dated.Headers, kgo.RecordHeader{
		Key: queue.DefaultCreatedAtAttribute, Value: []byte(time.Now().AddDate(0, 0, -30).Format(time.RFC3339)),
	})
	x.produce(dated, undated)
	x.startGroupAtBeginning(1)
	x.start()
	x.await("the records are settled", time.Minute, func() bool { return x.committed()[0] == 2 })
	basetest.WantEqual(t, "runs with a creation time", x.ran()["dated"], 0)
	basetest.WantEqual(t, "runs without one", x.ran()["undated"], 1)
	basetest.WantEqual(t, "the reason", header(x.dead()[0], deadletter.AttributeReason), deadletter.OlderThanWindow)
}

func TestRecordDatedAfterTheYear9999IsRedriven(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.produce(jobWithTimestampInMicroseconds())
		jobs := x.kafka.source()
		rejection := queue.Settlement{Disposition: queue.DeadLettered, Reason: deadletter.MalformedBody}
		_, err := jobs.Settle(t.Context(), takeAll(t, jobs)[0], rejection)
		basetest.Must(t, errors.Join(err, jobs.Close(t.Context())))

		cfg := x.kafka
		cfg.Topic, cfg.DeadLetter, cfg.Group, cfg.Order = "dead", "work", "redrive", kafka.OrderNone
		dead := cfg.source()
		err = dead.Redrive(t.Context(), takeAll(t, dead)[0], "jobs")
		basetest.Must(t, errors.Join(err, dead.Close(t.Context())))

		x.start()
		x.await("both records are committed", time.Minute, func() bool { return x.committed()[0] == 2 })
		x.wantRanOnce(1)
		basetest.WantEqual(t, "dead letters", len(x.dead()), 1)
	})
}

// The year is counted in UTC, as it is in the header.
func TestTimestampAfterTheYear9999IsConvertedToMilliseconds(t *testing.T) {
	t.Parallel()
	tooLate := time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC).In(time.FixedZone("west", -3600))
	last := tooLate.Add(-time.Millisecond)
	sent := time.Date(2026, 6, 1, 12, 0, 0, 0, time.UTC)
	for timestamp, want := range map[time.Time]time.Time{
		last:                             last,
		tooLate:                          time.UnixMicro(tooLate.UnixMilli()),
		time.UnixMilli(sent.UnixMicro()): sent,
		time.UnixMilli(sent.UnixNano()):  sent,
	} {
		_, _, got, err := kafka.ReadBack(kafka.CopyOf(&kgo.Record{Topic: "jobs", Timestamp: timestamp}, "g", "dead"))
		if err != nil || !got.Equal(want) {
			t.Errorf("%v: got %v and error %v, want %v", timestamp, got, err, want)
		}
	}
}
