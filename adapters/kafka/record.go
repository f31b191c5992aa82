package kafka

import (
	"cmp"
	"container/heap"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/queue"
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
	marker     bool // It ends a transaction, and is no message.
	size       int  // bytes counted against MaxBytes
	sent       time.Time
	key, value []byte
	headers    []kgo.RecordHeader
	copied     *copyHeaders // nil without Claimonce- headers
}

// These are the approximate bytes that a record and a header take beside their content.
const (
	perRecord = 400
	perHeader = 40
)

func newContent(r *kgo.Record) *content {
	n := len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		n += len(h.Key) + len(h.Value)
	}
	c := &content{offset: r.Offset, epoch: r.LeaderEpoch, size: n + perRecord + perHeader*len(r.Headers)}
	c.marker = r.Attrs.IsControl()
	if r.Timestamp.UnixMilli() > 0 {
		c.sent = r.Timestamp
	}
	memory := make(arena, 0, n)
	c.key = memory.clone(r.Key)
	c.value = memory.clone(r.Value)
	if len(r.Headers) > 0 {
		c.headers = make([]kgo.RecordHeader, len(r.Headers))
		for i, h := range r.Headers {
			c.headers[i] = kgo.RecordHeader{Key: h.Key, Value: memory.clone(h.Value)}
		}
	}
	c.copied = readCopyHeaders(c.headers)
	return c
}

// An arena holds the copies of a record's key, value and headers in one allocation.
type arena []byte

// clone keeps nil apart from empty. Appending to the result cannot overwrite the next copy.
func (a *arena) clone(b []byte) []byte {
	if b == nil {
		return nil
	}
	from := len(*a)
	*a = append(*a, b...)
	return slices.Clip((*a)[from:])
}

// A line holds the records of one key or partition that must run in order. Only its head can be delivered.
type line struct {
	key   string // "" for a whole partition or an empty key; an empty key differs from none
	group string // the message's Group, which includes the partition
	queue []*record
}

// id returns the message's id, which is its location. A record in the Retry topic keeps its original location.
func (r *record) id() string {
	if r.isRetry() {
		return r.copied.source
	}
	return r.location()
}

// location returns where the record is, as in refunds/3/1042.
func (r *record) location() string {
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
	memory := make(arena, 0, n)
	m := &queue.Message{ID: r.id(), Body: memory.clone(r.value), SentAt: r.sentAt(), Receives: r.receives, Receipt: r}
	m.Clock = recordClock
	m.Topic = r.firstTopic()
	m.RecordKey = memory.clone(r.key)
	if r.line != nil {
		m.Group = r.line.group
	}
	if r.copied != nil {
		m.Fault = r.copied.fault
		m.Identity = r.copied.Identity
		if !r.part.retries { // in the Retry topic, the reason only explains the delay
			m.DeadFor = r.copied.Reason
		}
	}
	if m.Fault == nil && r.isStray() {
		m.Fault = r.strayFault()
	}
	if m.Fault == nil && r.isTombstone() { // A stub has no value either.
		m.Ignore = r.part.source.cfg.SkipTombstones
		m.Hint = tombstoneHint
	}
	if len(headers) > 0 {
		m.Attributes = make([]queue.Attribute, len(headers))
		for i, h := range headers {
			m.Attributes[i] = queue.Attribute{Name: h.Key, Value: memory.clone(h.Value), Binary: !utf8.Valid(h.Value)}
		}
	}
	m.HandedOver = r.part.handedOver
	return m
}

// recordClock explains a refusal for age. A new record can be old, because its producer chooses the timestamp.
const recordClock = "the Kafka record's timestamp, which its producer sets unless the topic has " +
	"message.timestamp.type=LogAppendTime"

// fifo hands records out in the order in which they became ready.
type fifo struct {
	all  []*record
	head int
}

func (f *fifo) empty() bool { return f.head == len(f.all) }

func (f *fifo) size() int { return len(f.all) - f.head }

func (f *fifo) push(r *record) { f.all = append(f.all, r) }

// pop removes the first record. There must be one.
func (f *fifo) pop() *record {
	r := f.all[f.head]
	f.all[f.head] = nil
	f.head++
	const worthMoving = 1024
	if f.empty() {
		f.all = f.all[:0]
		f.head = 0
	} else if f.head > worthMoving && f.head > len(f.all)/2 {
		f.all = slices.Delete(f.all, 0, f.head)
		f.head = 0
	}
	return r
}

// dueHeap is a min-heap of records by due time.
type dueHeap []*record

func (h dueHeap) Len() int { return len(h) }

func (h dueHeap) Less(i, j int) bool { return h[i].due.Before(h[j].due) }

func (h dueHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }

// Push implements [heap.Interface].
func (h *dueHeap) Push(x any) { *h = append(*h, x.(*record)) } //nolint:forcetypeassert // nothing else is pushed

// Pop implements [heap.Interface].
func (h *dueHeap) Pop() any {
	old := *h
	r := old[len(old)-1]
	old[len(old)-1] = nil
	*h = old[:len(old)-1]
	return r
}

// drop forgets the records of a partition.
func (h *dueHeap) drop(p *partition) {
	*h = slices.DeleteFunc(*h, func(r *record) bool { return r.part == p })
	heap.Init(h)
}

func (f *fifo) drop(p *partition) {
	f.all = slices.DeleteFunc(f.all[f.head:], func(r *record) bool { return r.part == p })
	f.head = 0
}

func sorted(all []Partition) []Partition {
	slices.SortFunc(all, func(a, b Partition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return all
}
