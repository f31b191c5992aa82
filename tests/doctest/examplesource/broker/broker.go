// Package broker stands in for the client library of a message broker. It keeps its queues in memory.
package broker

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"
)

// Retention is how long a queue keeps a message.
const Retention = 7 * 24 * time.Hour

// Errors returned by the broker.
var (
	ErrNoQueue = errors.New("no such queue")
	ErrExpired = errors.New("the receipt has expired")
)

// A Message is one delivery of a message.
type Message struct {
	ID         string
	Receipt    string // identifies this delivery
	Headers    map[string]string
	Body       []byte
	SentAt     time.Time
	Deliveries int
}

// A Client provides access to the broker's queues. It is safe for concurrent use.
type Client struct {
	mu      sync.Mutex
	queues  map[string][]*storedMessage
	changed chan struct{} // closed and replaced when a message may have become visible
}

type storedMessage struct {
	Message

	visibleAt time.Time
}

// New returns a client for a new broker with the named queues, all empty.
func New(queues ...string) *Client {
	c := &Client{queues: map[string][]*storedMessage{}, changed: make(chan struct{})}
	for _, name := range queues {
		c.queues[name] = nil
	}
	return c
}

// Publish adds a message to a queue and returns its id once the message is durable.
func (c *Client) Publish(_ context.Context, queue string, headers map[string]string, body []byte) (string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.queues[queue]; !ok {
		return "", ErrNoQueue
	}
	m := Message{ID: rand.Text(), Headers: maps.Clone(headers), Body: slices.Clone(body), SentAt: time.Now()}
	c.queues[queue] = append(c.queues[queue], &storedMessage{Message: m, visibleAt: m.SentAt})
	c.wakePullers()
	return m.ID, nil
}

// Pull waits until messages are available and returns up to limit of them, hiding them from other callers for hideFor.
func (c *Client) Pull(ctx context.Context, queue string, limit int, hideFor time.Duration) ([]Message, error) {
	for ctx.Err() == nil {
		got, changed, wait := c.takeVisibleMessages(queue, limit, hideFor)
		if len(got) > 0 {
			return got, nil
		}
		select {
		case <-changed:
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
	return nil, ctx.Err()
}

func (c *Client) takeVisibleMessages(
	queue string, limit int, hideFor time.Duration,
) ([]Message, <-chan struct{}, time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := c.queues[queue]
	slices.SortStableFunc(all, func(a, b *storedMessage) int { return a.visibleAt.Compare(b.visibleAt) })
	var got []Message
	for _, s := range all[:min(limit, len(all))] {
		if wait := time.Until(s.visibleAt); wait > 0 {
			return got, c.changed, wait
		}
		s.Receipt = rand.Text()
		s.Deliveries++
		s.visibleAt = time.Now().Add(hideFor)
		m := s.Message
		m.Headers = maps.Clone(m.Headers)
		m.Body = slices.Clone(m.Body)
		got = append(got, m)
	}
	return got, c.changed, Retention
}

// Touch resets a pulled message's visibility timeout to d.
func (c *Client) Touch(_ context.Context, queue, receipt string, d time.Duration) error {
	return c.updateByReceipt(queue, receipt, func(s *storedMessage) { s.visibleAt = time.Now().Add(d) })
}

// Release returns a pulled message to its queue, where it becomes visible after d.
func (c *Client) Release(_ context.Context, queue, receipt string, d time.Duration) error {
	return c.updateByReceipt(queue, receipt, func(s *storedMessage) {
		s.visibleAt = time.Now().Add(max(d, 0))
		s.Receipt = ""
	})
}

// Delete removes a pulled message.
func (c *Client) Delete(_ context.Context, queue, receipt string) error {
	return c.updateByReceipt(queue, receipt, func(s *storedMessage) {
		c.queues[queue] = slices.DeleteFunc(c.queues[queue], func(other *storedMessage) bool { return other == s })
	})
}

// Count returns the number of visible and hidden messages in a queue.
func (c *Client) Count(_ context.Context, queue string) (visible, hidden int64, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	all, ok := c.queues[queue]
	if !ok {
		return 0, 0, ErrNoQueue
	}
	for _, s := range all {
		if s.visibleAt.After(time.Now()) {
			hidden++
		}
	}
	return int64(len(all)) - hidden, hidden, nil
}

func (c *Client) updateByReceipt(queue, receipt string, f func(*storedMessage)) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.queues[queue] {
		if s.Receipt == receipt && s.visibleAt.After(time.Now()) {
			f(s)
			c.wakePullers()
			return nil
		}
	}
	return ErrExpired
}

func (c *Client) wakePullers() {
	close(c.changed)
	c.changed = make(chan struct{})
}
