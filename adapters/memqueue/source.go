package memqueue

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/broker/reconcilegroup"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// A source is one worker's connection to a [Queue]. It implements [queue.Source].
type source struct {
	q      *Queue
	caps   queue.Capabilities
	closed bool // guarded by the queue's mutex
}

// retention is the MaxRedeliveryAge that a source reports. It matches the default retention period of an SQS queue.
const retention = 4 * 24 * time.Hour

// Source returns a new source that receives from q. Each worker needs its own source.
func (q *Queue) Source() queue.Source {
	s := &source{q: q}
	s.caps = queue.Capabilities{
		Name:               reconcilegroup.Memory(),
		VisibilityTimeout:  q.cfg.VisibilityTimeout,
		CompetingConsumers: true,
		UniqueIDs:          true,
		Check:              s.check,
		MaxRedeliveryAge:   func(context.Context) (time.Duration, error) { return retention, nil },
	}
	return s
}

// Describe implements [queue.Source].
func (s *source) Describe() queue.Capabilities { return s.caps }

var errClosed = errors.New("the source is closed")

// check fails if the source is closed, so that a second Run returns instead of retrying Receive forever.
func (s *source) check(context.Context) error {
	s.q.mu.Lock()
	defer s.q.mu.Unlock()
	if s.closed {
		return fmt.Errorf("memqueue: %w: %w; Run closes its source, so create a new one for each Run",
			queue.ErrMisconfigured, errClosed)
	}
	return nil
}

// Receive implements [queue.Source].
func (s *source) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	for {
		if err := ctx.Err(); err != nil {
			return nil, fmt.Errorf("memqueue: receive: %w", err)
		}
		msgs, changed, next, err := s.q.takeVisible(s, max(limit, 1))
		if err != nil {
			return nil, fmt.Errorf("memqueue: receive: %w", err)
		}
		if len(msgs) > 0 {
			return s.q.toQueueMessages(msgs), nil
		}
		if err := waitForChange(ctx, changed, next); err != nil {
			return nil, fmt.Errorf("memqueue: receive: %w", err)
		}
	}
}

// waitForChange blocks until changed is closed, the time next is reached (if it is nonzero), or ctx is done.
func waitForChange(ctx context.Context, changed <-chan struct{}, next time.Time) error {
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

// receipt identifies a single delivery of a message.
type receipt struct {
	q          *Queue
	id         string
	deliveryID int
}

// toQueueMessages converts messages for the consumer. It sorts attributes by name, because a map has no order.
func (q *Queue) toQueueMessages(messages []*storedMessage) []*queue.Message {
	out := make([]*queue.Message, 0, len(messages))
	for _, m := range messages {
		qm := &queue.Message{
			ID: m.id, Group: m.Group, Body: slices.Clone(m.Body), SentAt: m.sentAt,
			ReceiveCount: m.receiveCount, Identity: m.Identity, Revoked: m.revoked,
			Receipt: receipt{q, m.id, m.deliveryID},
		}
		if m.Attributes[deadletter.AttributeReason] != "" { // This queue's own dead letters have neither attribute.
			qm.DeadLetterOf = m.Attributes[deadletter.AttributeSource]
		}
		for name, value := range m.Attributes {
			qm.Attributes = append(qm.Attributes, queue.Attribute{Name: name, Value: []byte(value)})
		}
		for name, value := range m.BinaryAttributes {
			qm.Attributes = append(qm.Attributes, queue.Attribute{Name: name, Value: slices.Clone(value), Binary: true})
		}
		slices.SortFunc(qm.Attributes, func(a, b queue.Attribute) int { return strings.Compare(a.Name, b.Name) })
		out = append(out, qm)
	}
	return out
}

// updateInFlight calls f with the index of a held message. It fails if the message came from another queue, was
// nacked, or has passed its visibility timeout.
func (s *source) updateInFlight(m *queue.Message, f func(i int)) error {
	r, _ := m.Receipt.(receipt)
	s.q.mu.Lock()
	defer s.q.mu.Unlock()
	i := s.q.indexOf(r.id)
	if r.q != s.q || i < 0 || s.q.messages[i].deliveryID != r.deliveryID ||
		!s.q.messages[i].visibleAt.After(time.Now()) {
		return fmt.Errorf("memqueue: message %s: %w", m.ID, queue.ErrNotHeld)
	}
	f(i)
	s.q.wakeReceivers()
	return nil
}

// Settle implements [queue.Source].
func (s *source) Settle(_ context.Context, m *queue.Message, settlement queue.Settlement) (moved bool, err error) {
	switch settlement.Disposition {
	case queue.Acked:
		return false, s.ack(m)
	case queue.Nacked:
		return false, s.nack(m, settlement.Delay)
	case queue.DeadLettered:
		return false, s.deadLetter(m, settlement)
	case queue.Abandoned:
		if r, _ := m.Receipt.(receipt); r.q != s.q {
			return false, fmt.Errorf("memqueue: message %s: %w", m.ID, queue.ErrNotHeld)
		}
		return false, nil
	}
	return false, fmt.Errorf("memqueue: settle message %s: invalid disposition %d", m.ID, settlement.Disposition)
}

func (s *source) ack(m *queue.Message) error {
	if r, ok := m.Receipt.(receipt); ok && r.q == s.q && s.q.isDeleted(r.id) {
		return nil // already acked
	}
	return s.updateInFlight(m, s.q.removeLocked)
}

func (q *Queue) isDeleted(id string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.indexOf(id) < 0
}

func (q *Queue) removeLocked(i int) { q.messages = slices.Delete(q.messages, i, i+1) }

func (s *source) nack(m *queue.Message, delay time.Duration) error {
	return s.updateInFlight(m, func(i int) { s.q.messages[i].requeue(time.Now().Add(max(delay, 0))) })
}

// Extend implements [queue.Source].
func (s *source) Extend(_ context.Context, m *queue.Message) error {
	return s.updateInFlight(m, func(i int) { s.q.messages[i].visibleAt = time.Now().Add(s.q.cfg.VisibilityTimeout) })
}

func (s *source) deadLetter(m *queue.Message, settlement queue.Settlement) error {
	return s.updateInFlight(m, func(i int) {
		s.q.messages[i].Identity = settlement.Identity
		s.q.deadLetters = append(s.q.deadLetters,
			DeadLetter{Message: s.q.messages[i].Message, ID: s.q.messages[i].id, Settlement: settlement})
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
			m.requeue(now)
		}
	}
	s.q.wakeReceivers()
	return nil
}
