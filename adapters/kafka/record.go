package kafka

import (
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A record is one delivery of a Kafka record, and its message's receipt. The content never changes, and the source's
// mutex guards the rest. A nack makes a new record, so late calls about the old delivery fail.
type record struct {
	*content

	part  *partition
	line  *line // nil: it waits for nothing
	state state
	due   time.Time // not to be handed out before
	// receives counts deliveries by this worker: Kafka counts none.
	receives int
}

type state uint8

const (
	waiting  state = iota // for its turn or its time
	out                   // handed out
	done                  // acked, or copied elsewhere
	returned              // handed back
)

// content is a copy of a Kafka record. Keeping the original would pin the whole fetch response in memory.
type content struct {
	offset     int64
	epoch      int32
	size       int // bytes counted against MaxBytes
	sent       time.Time
	key, value []byte
	headers    []kgo.RecordHeader
	past       *past // nil without Claimonce- headers
}

// perRecord is a record's approximate memory overhead in bytes.
const perRecord = 400

func copyOf(r *kgo.Record) *content {
	n := len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		n += len(h.Key) + len(h.Value)
	}
	c := &content{offset: r.Offset, epoch: r.LeaderEpoch, size: n + perRecord + 40*len(r.Headers)}
	if r.Timestamp.UnixMilli() > 0 {
		c.sent = r.Timestamp
	}
	bytes := make([]byte, 0, n)
	keep := func(b []byte) []byte {
		if b == nil {
			return nil // not the same as empty
		}
		from := len(bytes)
		bytes = append(bytes, b...)
		return bytes[from:len(bytes):len(bytes)]
	}
	c.key, c.value = keep(r.Key), keep(r.Value)
	if len(r.Headers) > 0 {
		c.headers = make([]kgo.RecordHeader, len(r.Headers))
		for i, h := range r.Headers {
			c.headers[i] = kgo.RecordHeader{Key: h.Key, Value: keep(h.Value)}
		}
	}
	c.readPast()
	return c
}

// A line holds the records of one key or partition that must run in order. Only its head can be delivered.
type line struct {
	key   string // "" for a whole partition or an empty key; an empty key differs from none
	group string // the message's Group, which includes the partition
	queue []*record
}
