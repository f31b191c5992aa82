package memqueue

import (
	"crypto/rand"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/std/optionaltime"
	"github.com/claimonce/claimonce/queue"
)

// Config holds the settings of a [Queue]; the zero value is ready for use.
type Config struct {
	// VisibilityTimeout is how long a received message stays hidden. Lower it if a test waits for a redelivery on the
	// real clock.
	//
	// The default is 30 seconds.
	VisibilityTimeout time.Duration
}

// Message is a message to be sent.
type Message struct {
	Group            string // messages in the same group are delivered in order; empty means unordered
	Attributes       map[string]string
	BinaryAttributes map[string][]byte // attributes with a binary data type
	Body             []byte
	Identity         string // set on dead letters: see [queue.Message]
}

// clone returns a deep copy, so that the caller and the queue share no memory.
func (m Message) clone() Message {
	m.Attributes = maps.Clone(m.Attributes)
	m.Body = slices.Clone(m.Body)
	m.BinaryAttributes = maps.Clone(m.BinaryAttributes)
	for name, v := range m.BinaryAttributes {
		m.BinaryAttributes[name] = slices.Clone(v)
	}
	return m
}

// A DeadLetter is a message that was dead-lettered, with the reason.
type DeadLetter struct {
	Message

	ID         string
	Settlement queue.Settlement
}

// Queue is an in-memory queue that any number of sources can share. It is safe for concurrent use.
type Queue struct {
	// Invariants:
	//   - A message remains in messages until it is acked or dead-lettered, even while a source holds it.
	//   - A receipt is valid only while it refers to the message's current delivery and the message is still hidden.
	//   - The queue shares no memory with its callers.

	cfg Config

	mu             sync.Mutex
	messages       []*storedMessage // in the order they were sent
	deadLetters    []DeadLetter
	lastDeliveryID int           // counter for assigning delivery ids
	changed        chan struct{} // closed and replaced when a message may have become visible
}

// A storedMessage is a sent message and its state in the queue.
type storedMessage struct {
	Message

	id           string
	sentAt       time.Time
	visibleAt    time.Time // the message is hidden until this time
	receiveCount int
	deliveryID   int // id of the current delivery; 0 if no source holds the message
	holder       *source
	revoked      chan struct{} // closed when the queue revokes the delivery
}

// requeue ends the current delivery, which invalidates its receipt.
func (m *storedMessage) requeue(visibleAt time.Time) {
	m.visibleAt = visibleAt
	m.holder = nil
	m.deliveryID = 0
}

const defaultVisibility = 30 * time.Second

// New returns an empty queue.
func New(cfg Config) *Queue {
	if cfg.VisibilityTimeout <= 0 {
		cfg.VisibilityTimeout = defaultVisibility
	}
	return &Queue{cfg: cfg, changed: make(chan struct{})}
}

// Send adds messages in order and returns their ids.
func (q *Queue) Send(messages ...Message) (ids []string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	for _, m := range messages {
		id := rand.Text() // A counter would reuse ids after a restart, colliding with records in a durable store.
		q.messages = append(q.messages, &storedMessage{Message: m.clone(), id: id, sentAt: now})
		ids = append(ids, id)
	}
	q.wakeReceivers()
	return ids
}

// Len returns the number of messages that are neither acked nor dead-lettered.
func (q *Queue) Len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.messages)
}

// DeadLetters returns the dead-lettered messages, oldest first.
func (q *Queue) DeadLetters() []DeadLetter {
	q.mu.Lock()
	defer q.mu.Unlock()
	out := make([]DeadLetter, 0, len(q.deadLetters))
	for _, d := range q.deadLetters {
		d.Message = d.clone()
		out = append(out, d)
	}
	return out
}

// ReceiveCount returns how many times a message has been delivered, or 0 if it has left the queue.
func (q *Queue) ReceiveCount(id string) int {
	q.mu.Lock()
	defer q.mu.Unlock()
	if i := q.indexOf(id); i >= 0 {
		return q.messages[i].receiveCount
	}
	return 0
}

// Revoke takes a message back from its worker, as a rebalance does. It closes [queue.Message].Revoked and makes the
// message visible immediately. It returns false if no worker holds the message.
func (q *Queue) Revoke(id string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := q.indexOf(id)
	if i < 0 || q.messages[i].holder == nil || !q.messages[i].visibleAt.After(time.Now()) {
		return false
	}
	m := q.messages[i]
	close(m.revoked)
	m.requeue(time.Now())
	q.wakeReceivers()
	return true
}

// wakeReceivers wakes all waiting receivers. The caller holds mu.
func (q *Queue) wakeReceivers() {
	close(q.changed)
	q.changed = make(chan struct{})
}

// takeVisible delivers up to limit visible messages to s. If there are none, the caller should wait until changed is
// closed or until next, when a hidden message becomes visible. A hidden message blocks the rest of its group.
func (q *Queue) takeVisible(
	s *source, limit int,
) (msgs []*storedMessage, changed <-chan struct{}, next time.Time, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if s.closed {
		return nil, nil, next, errClosed
	}
	now := time.Now()
	blocked := map[string]bool{}
	for _, m := range q.messages {
		if len(msgs) == limit {
			break
		}
		if m.visibleAt.After(now) {
			if m.Group != "" {
				blocked[m.Group] = true
			}
			next = optionaltime.Earliest(next, m.visibleAt)
			continue
		}
		if m.Group != "" && blocked[m.Group] {
			continue
		}
		q.lastDeliveryID++
		m.receiveCount++
		m.visibleAt = now.Add(q.cfg.VisibilityTimeout)
		m.deliveryID = q.lastDeliveryID
		m.holder = s
		m.revoked = make(chan struct{})
		held := *m
		msgs = append(msgs, &held)
	}
	return msgs, q.changed, next, nil
}

// indexOf returns a message's index, or -1 if it is gone. The caller holds mu.
func (q *Queue) indexOf(id string) int {
	return slices.IndexFunc(q.messages, func(m *storedMessage) bool { return m.id == id })
}
