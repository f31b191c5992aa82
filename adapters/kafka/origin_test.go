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
		"own retry":   {"refunds/0/7", deadletter.Exhausted}, // in a former retry topic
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
	x.wantRanOnce(2)
	dead := x.dead()
	basetest.WantEqual(t, "dead letters", len(dead), 2)
	for _, r := range dead {
		if key := string(r.Key); key != "foreign" && key != "own retry" {
			t.Errorf("got the dead letter %q, want only those of the other topic", key)
		}
		basetest.WantEqual(t, "the reason", header(r, deadletter.AttributeReason), deadletter.OtherQueue)
	}
}
