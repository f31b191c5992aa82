package sqsd

import (
	"cmp"
	"container/heap"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A queue is a standard or a FIFO queue. The server's mu guards it.
//
// Invariants, after makeDueMessagesVisible:
//   - byID holds every message. Expired messages are removed lazily, when a call encounters them.
//   - hidden holds the messages that are delayed or in flight, and inFlight counts the latter.
//   - A standard queue keeps all other messages in ready.
//   - A FIFO queue leaves ready empty. It keeps all of its messages, hidden or not, in their groups. No group is empty.
type queue struct {
	name              string
	fifo              bool
	attributes        map[string]string // configured and default values, in canonical form
	redrive           redrivePolicy
	created, modified time.Time

	byID        map[string]*message
	ready       messageHeap
	hidden      messageHeap
	inFlight    int // the number of messages in flight
	groups      map[string]*messageGroup
	turns       int64          // the highest messageGroup.turn assigned so far
	recentSends fifoDedupCache // used only by FIFO queues

	attempts map[string]cachedReceiveAttempt // recent FIFO receives, keyed by ReceiveRequestAttemptId

	changed chan struct{} // closed to wake long polls; nil until a poll requests it
}

func newQueue(name string, fifo bool, now time.Time) *queue {
	return &queue{
		name: name, fifo: fifo, attributes: defaultAttributes(fifo), created: now, modified: now,
		byID: map[string]*message{}, groups: map[string]*messageGroup{},
		ready: messageHeap{less: bySequenceNumber}, hidden: messageHeap{less: byVisibleAt},
	}
}

func (q *queue) intAttribute(attribute string) int {
	n, _ := strconv.Atoi(q.attributes[attribute]) // checked when it was set
	return n
}

func (q *queue) durationAttribute(attribute string) time.Duration {
	return time.Duration(q.intAttribute(attribute)) * time.Second
}

// pollWakeupChan returns a channel that is closed by the next call to wakePolls.
func (q *queue) pollWakeupChan() <-chan struct{} {
	if q.changed == nil {
		q.changed = make(chan struct{})
	}
	return q.changed
}

// wakePolls makes waiting long polls recheck the queue, because a message may have become visible or may become visible
// sooner than they expected.
func (q *queue) wakePolls() {
	if q.changed != nil {
		close(q.changed)
		q.changed = nil
	}
}

func (q *queue) insert(m *message, now time.Time) {
	q.makeDueMessagesVisible(now) // Groups that are already visible again must be queued ahead of m's group.
	q.byID[m.id] = m
	if q.fifo {
		q.addToGroup(m)
	}
	q.placeInHeap(m, now)
	q.wakePolls()
}

func (q *queue) remove(m *message) {
	q.removeFromHeap(m)
	q.clearInFlight(m)
	delete(q.byID, m.id)
	if q.fifo {
		q.removeFromGroup(m)
	}
	q.wakePolls() // removing m may unblock its group or bring the queue below the in-flight limit
}

// placeInHeap moves m to the hidden heap or makes it available for delivery, depending on m.visibleAt. Call it whenever
// that field changes.
func (q *queue) placeInHeap(m *message, now time.Time) {
	q.removeFromHeap(m)
	if m.visibleAt.After(now) {
		heap.Push(&q.hidden, m)
		return
	}
	q.clearInFlight(m)
	if !q.fifo {
		heap.Push(&q.ready, m)
	} else if g := q.groups[m.group]; g.list[0] == m {
		q.moveGroupToBack(g)
	}
}

func (q *queue) removeFromHeap(m *message) {
	if m.heap != nil {
		heap.Remove(m.heap, m.index)
	}
}

func (q *queue) markInFlight(m *message) {
	m.inFlight = true
	q.inFlight++
}

func (q *queue) clearInFlight(m *message) {
	if !m.inFlight {
		return
	}
	m.inFlight = false
	q.inFlight--
}

// makeDueMessagesVisible unhides the messages whose delay or visibility timeout has expired.
func (q *queue) makeDueMessagesVisible(now time.Time) {
	for q.hidden.Len() > 0 && !q.hidden.list[0].visibleAt.After(now) {
		q.placeInHeap(q.hidden.list[0], now)
	}
}

// nextVisibleAt returns the time at which the next hidden message becomes visible, or the zero time if none is hidden.
func (q *queue) nextVisibleAt() time.Time {
	if q.hidden.Len() == 0 {
		return time.Time{}
	}
	return q.hidden.list[0].visibleAt
}

func (q *queue) isExpired(m *message, now time.Time) bool {
	return !m.sentAt.Add(q.durationAttribute("MessageRetentionPeriod")).After(now)
}

// liveMessages drops expired messages and lists the rest in arrival order.
func (q *queue) liveMessages(now time.Time) []*message {
	q.makeDueMessagesVisible(now)
	list := slices.SortedFunc(maps.Values(q.byID), func(a, b *message) int { return cmp.Compare(a.seq, b.seq) })
	return slices.DeleteFunc(list, func(m *message) bool {
		expired := q.isExpired(m, now)
		if expired {
			q.remove(m)
		}
		return expired
	})
}

// messageCounts returns the number of messages in each state. Unlike the counts from real SQS, these are exact.
func (q *queue) messageCounts(now time.Time) (visible, inFlight, delayed int) {
	n := len(q.liveMessages(now))
	return n - q.hidden.Len(), q.inFlight, q.hidden.Len() - q.inFlight
}

// A messageHeap implements [heap.Interface]. A message is in at most one heap at a time and tracks its own index.
type messageHeap struct {
	list []*message
	less func(a, b *message) bool
}

func bySequenceNumber(a, b *message) bool { return a.seq < b.seq }

func byVisibleAt(a, b *message) bool {
	if !a.visibleAt.Equal(b.visibleAt) {
		return a.visibleAt.Before(b.visibleAt)
	}
	return bySequenceNumber(a, b)
}

func (h *messageHeap) Len() int { return len(h.list) }

func (h *messageHeap) Less(i, j int) bool { return h.less(h.list[i], h.list[j]) }

func (h *messageHeap) Swap(i, j int) {
	h.list[i], h.list[j] = h.list[j], h.list[i]
	h.list[i].index = i
	h.list[j].index = j
}

// Push implements [container/heap.Interface].
func (h *messageHeap) Push(x any) {
	m := x.(*message) //nolint:forcetypeassert // nothing else is ever pushed
	m.heap = h
	m.index = len(h.list)
	h.list = append(h.list, m)
}

// Pop implements [container/heap.Interface].
func (h *messageHeap) Pop() any {
	last := len(h.list) - 1
	m := h.list[last]
	h.list[last] = nil
	h.list = h.list[:last]
	m.heap = nil
	return m
}

type message struct {
	id, body               string
	attributes             map[string]messageAttribute
	senderSystemAttributes map[string]messageAttribute // set by the sender; only AWSTraceHeader is allowed
	group                  string                      // MessageGroupId
	dedupID                string                      // MessageDeduplicationId, in FIFO queues
	sourceQueueARN         string                      // ARN of the queue that dead-lettered it

	seq             int64 // order of arrival
	sentAt          time.Time
	visibleAt       time.Time // the earliest time at which the message can be delivered
	firstReceivedAt time.Time
	lastReceivedAt  time.Time
	receiveCount    int
	handle          string // the latest receipt handle; empty until the first receive
	inFlight        bool

	heap  *messageHeap // the heap that contains the message, if any
	index int          // the message's position in heap
}

type messageAttribute struct {
	DataType    string
	StringValue *string `json:",omitempty"`
	BinaryValue []byte  `json:",omitempty"`
}

func (a messageAttribute) text() string {
	if a.StringValue != nil {
		return *a.StringValue
	}
	return base64.StdEncoding.EncodeToString(a.BinaryValue)
}

func formatUnixMillis(t time.Time) string { return strconv.FormatInt(t.UnixMilli(), 10) }

// sequenceNumber returns a FIFO message's SequenceNumber, padded to 20 digits so that it also sorts correctly as text.
func (m *message) sequenceNumber() string { return fmt.Sprintf("%020d", m.seq) }

// newID returns a message ID that is formatted like a UUID and unique within this server.
func (s *Server) newID(now time.Time) string {
	s.serial++
	return fmt.Sprintf("%08x-0000-4000-8000-%012x", now.Unix()&0xffffffff, s.serial)
}

func (s *Server) newReceiptHandle(q *queue, m *message) string {
	s.serial++
	return base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "%s %s %d", q.name, m.id, s.serial))
}

// parseReceiptHandle extracts the message ID from a receipt handle.
func parseReceiptHandle(q *queue, handle string) (id string, ok bool) {
	raw, err := base64.StdEncoding.DecodeString(handle)
	if err != nil {
		return "", false
	}
	parts := strings.Split(string(raw), " ")
	if len(parts) != 3 || parts[0] != q.name {
		return "", false
	}
	return parts[1], true
}
