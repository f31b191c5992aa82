package memqueue

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// Ack calls Settle with [queue.Acked].
func (s *source) Ack(ctx context.Context, m *queue.Message) error {
	_, err := s.Settle(ctx, m, queue.Settlement{Disposition: queue.Acked})
	return err
}

// Nack calls Settle with [queue.Nacked].
func (s *source) Nack(ctx context.Context, m *queue.Message, delay time.Duration) error {
	_, err := s.Settle(ctx, m, queue.Settlement{Disposition: queue.Nacked, Delay: delay})
	return err
}

// DeadLetter calls Settle with [queue.DeadLettered].
func (s *source) DeadLetter(ctx context.Context, m *queue.Message, settlement queue.Settlement) error {
	settlement.Disposition = queue.DeadLettered
	_, err := s.Settle(ctx, m, settlement)
	return err
}

type Source = source

// Open is like [Queue.Source] but returns the concrete type, so that tests can call the helpers above.
func (q *Queue) Open() *Source { return q.Source().(*source) } //nolint:forcetypeassert // Always a *source.
