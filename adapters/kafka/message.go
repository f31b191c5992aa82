package kafka

import (
	"strconv"
	"unicode/utf8"

	"github.com/claimonce/claimonce/queue"
)

// id returns a record's location. A record in the Retry topic keeps its original location.
func (r *record) id() string {
	if r.isRetry() {
		return r.past.source
	}
	return r.position()
}

func (r *record) position() string {
	b := make([]byte, 0, 128) // A constant size stays on the stack.
	b = append(append(b, r.part.topic...), '/')
	b = append(strconv.AppendInt(b, int64(r.part.partition), 10), '/')
	return string(strconv.AppendInt(b, r.offset, 10))
}

// isTombstone reports whether the record says that its key was deleted. An empty value is not a null one.
func (c *content) isTombstone() bool { return c.key != nil && c.value == nil }

const tombstoneHint = "it is a tombstone: set SkipTombstones in kafka.Config, or handle it as docs/kafka.md shows"

// message returns a copy, so that a handler's changes cannot reach a later delivery.
func (r *record) message() *queue.Message {
	headers := r.originalHeaders()
	n := len(r.key) + len(r.value)
	for _, h := range headers {
		n += len(h.Value)
	}
	bytes := make([]byte, 0, n)
	keep := func(b []byte) []byte {
		if b == nil {
			return nil
		}
		from := len(bytes)
		bytes = append(bytes, b...)
		return bytes[from:len(bytes):len(bytes)]
	}
	m := &queue.Message{ID: r.id(), Body: keep(r.value), SentAt: r.sentAt(), Receives: r.receives, Receipt: r}
	m.Clock = recordClock
	m.Topic, m.RecordKey = r.firstTopic(), keep(r.key)
	if r.line != nil {
		m.Group = r.line.group
	}
	if r.past != nil {
		m.Fault, m.Identity = r.past.fault, r.past.identity
		if !r.part.retries { // in the Retry topic, the reason only explains the delay
			m.DeadFor = r.past.reason
		}
	}
	if m.Fault == nil && r.isStray() {
		m.Fault = r.strayFault()
	}
	if m.Fault == nil && r.isTombstone() { // A stub has no value either.
		m.Ignore, m.Hint = r.part.source.cfg.SkipTombstones, tombstoneHint
	}
	if len(headers) > 0 {
		m.Attributes = make([]queue.Attribute, len(headers))
		for i, h := range headers {
			m.Attributes[i] = queue.Attribute{Name: h.Key, Value: keep(h.Value), Binary: !utf8.Valid(h.Value)}
		}
	}
	m.HandedOver = r.part.gone
	return m
}

// recordClock explains a refusal for age. A new record can be old, because its producer chooses the timestamp.
const recordClock = "the Kafka record's timestamp, which its producer sets unless the topic has " +
	"message.timestamp.type=LogAppendTime"
