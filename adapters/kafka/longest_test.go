package kafka_test

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/queue"
)

// One response has a Unix time in Retry-After, where seconds belong. The commit carries the delay to the next worker.
func TestRetryAfterOfYearsBlocksAKeyForTwelveHours(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 1)
		x.handle = func(ctx context.Context, op *dedupe.Operation, _ *queue.Message) error {
			if op.Key().ID == "first" && op.Attempt() == 1 {
				return provider.StatusError(ctx, 503, http.Header{"Retry-After": {"1798310000"}}, nil)
			}
			return nil
		}
		x.produce(job("account", "first", 0), job("account", "second", 0))
		w := x.start()
		time.Sleep(time.Minute)
		w.stop()
		time.Sleep(12*time.Hour - 2*time.Minute)
		x.start()
		time.Sleep(30 * time.Second)
		if got := x.ran(); len(got) != 0 {
			t.Errorf("got the runs %v before 12 hours, want none", got)
		}
		x.await("the key goes on", time.Minute, func() bool { return len(x.ran()) == 2 })
	})
}

func TestForgedDueTimeHidesNoRecord(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 1)
		x.kafka.Topic = "retry" // The producer writes to the Retry topic itself.
		dueIn := map[string]time.Duration{"forged": 13 * time.Hour, "fast-clock": 12*time.Hour + 4*time.Minute}
		for id, in := range dueIn {
			r := job(id, id, 0)
			due := time.Now().Add(in).UTC().Format("2006-01-02T15:04:05.000Z")
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: "Claimonce-Due", Value: []byte(due)})
			x.produce(r)
		}
		x.kafka.Topic, x.kafka.Retry = "jobs", "retry"
		x.start()
		time.Sleep(time.Minute)
		if got := x.ran(); got["forged"] != 1 || got["fast-clock"] != 0 {
			t.Errorf("got the runs %v, want only that of the forged record", got)
		}
		if got := time.Until(kafka.CredibleDue(time.Now().Add(dueIn["fast-clock"]))); got != 12*time.Hour {
			t.Errorf("a fast clock's record: got a wait of %v, want 12h", got)
		}
	})
}

func TestStrayRetryWithTheLongestDelayStillWaitsForTheDeploy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 1)
		x.kafka.Topic = "retry"
		r := job("bob", "b", 0)
		due := time.Now().Add(12 * time.Hour).UTC().Format("2006-01-02T15:04:05.000Z")
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: "Claimonce-Due", Value: []byte(due)},
			kgo.RecordHeader{Key: kafka.HeaderSource, Value: []byte("more/0/0")})
		x.produce(r)
		x.kafka.Topic, x.kafka.Retry = "jobs", "retry"
		first := x.start()
		time.Sleep(time.Minute)
		first.stop()
		time.Sleep(12*time.Hour + 27*time.Minute)
		x.start()
		time.Sleep(time.Minute)
		if got := len(x.dead()); got != 0 {
			t.Errorf("got %d dead letters, want none until 30 minutes after the retry was due", got)
		}
		x.await("the retry is dead", 5*time.Minute, func() bool { return len(x.dead()) == 1 })
	})
}
