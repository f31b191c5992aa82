package memory

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// Ack is short for Settle.
func (s *Source) Ack(ctx context.Context, m *queue.Message) error {
	_, err := s.Settle(ctx, m, queue.Disposal{Disposition: queue.Acked})
	return err
}

// Nack is short for Settle.
func (s *Source) Nack(ctx context.Context, m *queue.Message, delay time.Duration) error {
	_, err := s.Settle(ctx, m, queue.Disposal{Disposition: queue.Nacked, Delay: delay})
	return err
}

// DeadLetter is short for Settle.
func (s *Source) DeadLetter(ctx context.Context, m *queue.Message, d queue.Disposal) error {
	d.Disposition = queue.DeadLettered
	_, err := s.Settle(ctx, m, d)
	return err
}
