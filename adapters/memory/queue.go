package memory

import (
	"crypto/rand"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// Config holds the settings of a [Queue]; the zero value is ready for use.
type Config struct {
	// Visibility is how long a received message is hidden. Lower it if a test waits for a redelivery on real time.
	// Default: 30 s.
	Visibility time.Duration
}

// Message is a message to be sent.
type Message struct {
	Group      string // messages of one group come in order; empty means no order
	Attributes map[string]string
	Binary     map[string][]byte // attributes that are declared as bytes
	Body       []byte
	Identity   string // set on dead letters: see [queue.Message]
}

// clone returns a deep copy, so that the caller and the queue share no memory.
func (m Message) clone() Message {
	m.Attributes = maps.Clone(m.Attributes)
	m.Body = slices.Clone(m.Body)
	m.Binary = maps.Clone(m.Binary)
	for name, v := range m.Binary {
		m.Binary[name] = slices.Clone(v)
	}
	return m
}

// A Dead is a message that was dead-lettered, with the reason.
type Dead struct {
	Message

	ID     string
	Letter queue.Disposal
}

// Queue is a queue that any number of sources share. It is safe for concurrent use.
type Queue struct {
	// Invariants:
	//   - A message is in messages until it is acked or dead-lettered, also while a source holds it.
	//   - A receipt counts only while it names the message's current delivery, and the message is still hidden.
	//   - The queue shares no memory with its callers.

	cfg Config

	mu       sync.Mutex
	messages []*message // in the order of sending
	dead     []Dead
	serial   int           // numbers the deliveries
	changed  chan struct{} // closed and replaced when a message may have become visible
}

// A message is a sent message and its state in the queue.
type message struct {
	Message

	id       string
	sent     time.Time
	visible  time.Time // hidden until then
	receives int
	delivery int // number of the current delivery; 0 if nobody holds the message
	holder   *source
	revoked  chan struct{} // closed when the queue revokes the delivery
}

// handBack ends the current delivery, so that its receipt no longer counts.
func (m *message) handBack(visible time.Time) {
	m.visible = visible
	m.holder = nil
	m.delivery = 0
}

const defaultVisibility = 30 * time.Second

// New makes an empty queue.
func New(cfg Config) *Queue {
	if cfg.Visibility <= 0 {
		cfg.Visibility = defaultVisibility
	}
	return &Queue{cfg: cfg, changed: make(chan struct{})}
}

// Send adds messages in order and returns their ids.
func (q *Queue) Send(messages ...Message) (ids []string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	for _, m := range messages {
		id := rand.Text() // A counter would repeat after a restart, while a store may keep its records.
		q.messages = append(q.messages, &message{Message: m.clone(), id: id, sent: now})
		ids = append(ids, id)
	}
	q.wake()
	return ids
}

// Len returns the number of messages that are neither acked nor dead-lettered.
func (q *Queue) Len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.messages)
}

// DeadLetters returns the dead-lettered messages, oldest first.
func (q *Queue) DeadLetters() []Dead {
	q.mu.Lock()
	defer q.mu.Unlock()
	out := make([]Dead, 0, len(q.dead))
	for _, d := range q.dead {
		d.Message = d.clone()
		out = append(out, d)
	}
	return out
}

// Receives returns how many times a message has been delivered, or 0 if it has left the queue.
func (q *Queue) Receives(id string) int {
	q.mu.Lock()
	defer q.mu.Unlock()
	if i := q.find(id); i >= 0 {
		return q.messages[i].receives
	}
	return 0
}

// Revoke takes a message back from its worker, as a rebalance does. It closes [queue.Message].Revoked and makes the
// message visible at once. It reports false if nobody holds the message.
func (q *Queue) Revoke(id string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := q.find(id)
	if i < 0 || q.messages[i].holder == nil || !q.messages[i].visible.After(time.Now()) {
		return false
	}
	m := q.messages[i]
	close(m.revoked)
	m.handBack(time.Now())
	q.wake()
	return true
}

// wake wakes all waiting receivers. The caller holds mu.
func (q *Queue) wake() {
	close(q.changed)
	q.changed = make(chan struct{})
}

// take returns visible messages, or else what to wait for. A hidden message blocks the rest of its group.
func (q *Queue) take(s *source, limit int) (got []*message, changed <-chan struct{}, next time.Time, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if s.closed {
		return nil, nil, next, errClosed
	}
	now := time.Now()
	blocked := map[string]bool{}
	for _, m := range q.messages {
		if len(got) == limit {
			break
		}
		if m.visible.After(now) {
			if m.Group != "" {
				blocked[m.Group] = true
			}
			if next.IsZero() || m.visible.Before(next) {
				next = m.visible
			}
			continue
		}
		if m.Group != "" && blocked[m.Group] {
			continue
		}
		q.serial++
		m.receives++
		m.visible = now.Add(q.cfg.Visibility)
		m.delivery = q.serial
		m.holder = s
		m.revoked = make(chan struct{})
		held := *m
		got = append(got, &held)
	}
	return got, q.changed, next, nil
}

// find returns a message's index, or -1 if it is gone. The caller holds mu.
func (q *Queue) find(id string) int {
	return slices.IndexFunc(q.messages, func(m *message) bool { return m.id == id })
}
