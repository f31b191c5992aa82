package kafka_test

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue/deadletter"
)

func otherTopicsDeadLetterNeverRuns(t *testing.T, x *fixture) {
	for id, c := range map[string]struct{ source, reason string }{
		"foreign":     {"refunds/0/7", deadletter.Exhausted},
		"copied back": {x.kafka.Topic + "/0/7", deadletter.Exhausted},
		"own retry":   {"refunds/0/7", deadletter.Exhausted}, // from a former retry topic
		"redriven":    {"old-name/0/7", ""},
	} {
		r := job(id, id, 0)
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: deadletter.AttributeSource, Value: []byte(c.source)})
		if c.reason != "" {
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: deadletter.AttributeReason, Value: []byte(c.reason)})
		}
		if id == "own retry" {
			r.Headers = append(r.Headers,
				kgo.RecordHeader{Key: deadletter.AttributeGroup, Value: []byte(x.kafka.Group)},
				kgo.RecordHeader{Key: deadletter.AttributeDueAt, Value: []byte(dlqmeta.FormatTime(time.Now()))})
		}
		x.produce(r)
	}
	x.start()
	x.await("the records are settled", time.Minute, func() bool { return x.committed()[0] == 4 })
	x.wantRanOnce(3)
	dead := x.dead()
	if len(dead) != 1 || string(dead[0].Key) != "foreign" {
		t.Fatalf("got %d dead letters, want only the other topic's", len(dead))
	}
	basetest.WantEqual(t, "the reason", header(dead[0], deadletter.AttributeReason), deadletter.OtherQueue)
}
