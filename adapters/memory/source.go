package memory

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// A source is one worker's connection to a [Queue]. It implements [queue.Source].
type source struct {
	q      *Queue
	traits queue.Traits
	closed bool // guarded by the queue's mutex
}

// retention is the longest redelivery that a source reports, as on an SQS queue with default settings.
const retention = 4 * 24 * time.Hour

// Source returns a new source. Give each worker its own.
func (q *Queue) Source() queue.Source {
	return &source{q: q, traits: queue.Traits{
		Name:          "a queue in memory",
		Visibility:    q.cfg.Visibility,
		Shared:        true,
		UniqueIDs:     true,
		MaxRedelivery: func(context.Context) (time.Duration, error) { return retention, nil },
	}}
}

// Describe implements [queue.Source].
func (s *source) Describe() queue.Traits { return s.traits }

var errClosed = errors.New("the source is closed")

// Receive implements [queue.Source].
func (s *source) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	for {
		if err := ctx.Err(); err != nil {
			return nil, fmt.Errorf("memory: receive: %w", err)
		}
		got, changed, next, err := s.q.take(s, max(limit, 1))
		if err != nil {
			return nil, fmt.Errorf("memory: receive: %w", err)
		}
		if len(got) > 0 {
			return s.q.views(got), nil
		}
		if err := wait(ctx, changed, next); err != nil {
			return nil, fmt.Errorf("memory: receive: %w", err)
		}
	}
}

// wait returns when something changed or the next message becomes visible, if there is one.
func wait(ctx context.Context, changed <-chan struct{}, next time.Time) error {
	var due <-chan time.Time
	if !next.IsZero() {
		t := time.NewTimer(time.Until(next))
		defer t.Stop()
		due = t.C
	}
	select {
	case <-changed:
	case <-due:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// receipt names one delivery of one message of one queue.
type receipt struct {
	q        *Queue
	id       string
	delivery int
}

// views converts messages for the consumer. It sorts attributes by name, because a map has no order.
func (q *Queue) views(messages []*message) []*queue.Message {
	out := make([]*queue.Message, 0, len(messages))
	for _, m := range messages {
		v := &queue.Message{
			ID: m.id, Group: m.Group, Body: slices.Clone(m.Body), SentAt: m.sent,
			Receives: m.receives, Identity: m.Identity, Revoked: m.revoked, Receipt: receipt{q, m.id, m.delivery},
		}
		for name, value := range m.Attributes {
			v.Attributes = append(v.Attributes, queue.Attribute{Name: name, Value: []byte(value)})
		}
		for name, value := range m.Binary {
			v.Attributes = append(v.Attributes, queue.Attribute{Name: name, Value: slices.Clone(value), Binary: true})
		}
		slices.SortFunc(v.Attributes, func(a, b queue.Attribute) int { return strings.Compare(a.Name, b.Name) })
		out = append(out, v)
	}
	return out
}

// change calls f with the index of a held message. It fails if the message came from another queue, was handed back, or
// has passed its visibility timeout.
func (s *source) change(m *queue.Message, f func(i int)) error {
	r, _ := m.Receipt.(receipt)
	s.q.mu.Lock()
	defer s.q.mu.Unlock()
	i := s.q.find(r.id)
	if r.q != s.q || i < 0 || s.q.messages[i].delivery != r.delivery || !s.q.messages[i].visible.After(time.Now()) {
		return fmt.Errorf("memory: message %s: %w", m.ID, queue.ErrNotHeld)
	}
	f(i)
	s.q.wake()
	return nil
}

// Settle implements [queue.Source].
func (s *source) Settle(_ context.Context, m *queue.Message, d queue.Disposal) (moved bool, err error) {
	switch d.Disposition {
	case queue.Acked:
		return false, s.ack(m)
	case queue.Nacked:
		return false, s.nack(m, d.Delay)
	case queue.DeadLettered:
		return false, s.deadLetter(m, d)
	case queue.Abandoned:
		if r, _ := m.Receipt.(receipt); r.q != s.q {
			return false, fmt.Errorf("memory: message %s: %w", m.ID, queue.ErrNotHeld)
		}
		return false, nil
	}
	return false, fmt.Errorf("memory: settle message %s: invalid disposition %d", m.ID, d.Disposition)
}

func (s *source) ack(m *queue.Message) error {
	if r, ok := m.Receipt.(receipt); ok && r.q == s.q && s.q.gone(r.id) {
		return nil // acked before
	}
	return s.change(m, s.q.removeLocked)
}

func (q *Queue) gone(id string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.find(id) < 0
}

func (q *Queue) removeLocked(i int) { q.messages = slices.Delete(q.messages, i, i+1) }

func (s *source) nack(m *queue.Message, delay time.Duration) error {
	return s.change(m, func(i int) { s.q.messages[i].handBack(time.Now().Add(max(delay, 0))) })
}

// Extend implements [queue.Source].
func (s *source) Extend(_ context.Context, m *queue.Message) error {
	return s.change(m, func(i int) { s.q.messages[i].visible = time.Now().Add(s.q.cfg.Visibility) })
}

func (s *source) deadLetter(m *queue.Message, d queue.Disposal) error {
	return s.change(m, func(i int) {
		s.q.messages[i].Identity = d.Identity
		s.q.dead = append(s.q.dead, Dead{Message: s.q.messages[i].Message, ID: s.q.messages[i].id, Letter: d})
		s.q.removeLocked(i)
	})
}

// Close implements [queue.Source]. It stops receiving and returns all held messages to the queue.
func (s *source) Close(context.Context) error {
	s.q.mu.Lock()
	defer s.q.mu.Unlock()
	s.closed = true
	now := time.Now()
	for _, m := range s.q.messages {
		if m.holder == s {
			m.handBack(now)
		}
	}
	s.q.wake()
	return nil
}
