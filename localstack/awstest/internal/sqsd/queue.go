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
//   - byID holds every message. An expired one stays until a call meets it.
//   - hidden holds the messages that are delayed or in flight, and inFlight counts the second kind.
//   - A standard queue keeps all other messages in ready.
//   - A FIFO queue leaves ready empty. It keeps all of its messages, hidden or not, in their groups. No group is empty.
type queue struct {
	name              string
	fifo              bool
	attributes        map[string]string // as set or by default, in canonical form
	redrive           redrivePolicy
	created, modified time.Time

	byID        map[string]*message
	ready       messageHeap
	hidden      messageHeap
	inFlight    int // the number of messages in flight
	groups      map[string]*messageGroup
	turns       int64          // the last turn that a group was given
	recentSends fifoDedupCache // of a FIFO queue

	attempts map[string]cachedReceiveAttempt // receives of a FIFO queue, by their ReceiveRequestAttemptId

	changed chan struct{} // nil while no poll waits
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

// pollWakeupChan returns a channel that the next wakePolls closes.
func (q *queue) pollWakeupChan() <-chan struct{} {
	if q.changed == nil {
		q.changed = make(chan struct{})
	}
	return q.changed
}

// wakePolls lets long polls look again: a message may have become visible, or will do so earlier than they know.
func (q *queue) wakePolls() {
	if q.changed != nil {
		close(q.changed)
		q.changed = nil
	}
}

func (q *queue) insert(m *message, now time.Time) {
	q.makeDueMessagesVisible(now) // Groups that have returned by now are enqueued before this message's group.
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
	q.wakePolls() // this may unblock its group, or free a slot for messages in flight
}

// placeInHeap files a message as hidden or as visible. Call it after each change of m.visibleAt.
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

// makeDueMessagesVisible makes the messages visible whose delay or visibility timeout has passed.
func (q *queue) makeDueMessagesVisible(now time.Time) {
	for q.hidden.Len() > 0 && !q.hidden.list[0].visibleAt.After(now) {
		q.placeInHeap(q.hidden.list[0], now)
	}
}

// nextVisibleAt returns when the first hidden message becomes visible, or zero if none is hidden.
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
		old := q.isExpired(m, now)
		if old {
			q.remove(m)
		}
		return old
	})
}

// messageCounts are exact, which AWS's are not.
func (q *queue) messageCounts(now time.Time) (visible, inFlight, delayed int) {
	n := len(q.liveMessages(now))
	return n - q.hidden.Len(), q.inFlight, q.hidden.Len() - q.inFlight
}

// A messageHeap implements [heap.Interface]. A message is in at most one heap, and knows its index there.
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
	senderSystemAttributes map[string]messageAttribute // what a sender may set: AWSTraceHeader
	group                  string                      // MessageGroupId
	dedupID                string                      // MessageDeduplicationId, in FIFO queues
	sourceQueueARN         string                      // ARN of the queue that dead-lettered it

	seq             int64 // order of arrival
	sentAt          time.Time
	visibleAt       time.Time // not handed out before
	firstReceivedAt time.Time
	lastReceivedAt  time.Time // last
	receiveCount    int
	handle          string // of the last receive; "" before the first
	inFlight        bool

	heap  *messageHeap // the one that holds it, if any
	index int          // in that heap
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

// sequenceNumber is a FIFO message's SequenceNumber: 20 digits, so that it compares as text too.
func (m *message) sequenceNumber() string { return fmt.Sprintf("%020d", m.seq) }

// newID is unique in this server and has the form of a UUID.
func (s *Server) newID(now time.Time) string {
	s.serial++
	return fmt.Sprintf("%08x-0000-4000-8000-%012x", now.Unix()&0xffffffff, s.serial)
}

func (s *Server) newReceiptHandle(q *queue, m *message) string {
	s.serial++
	return base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "%s %s %d", q.name, m.id, s.serial))
}

// parseReceiptHandle returns the message id in a receipt handle.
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
