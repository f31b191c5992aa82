package sqs

import (
	"cmp"
	"context"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/internal/std/optionaltime"
	"github.com/claimonce/claimonce/queue"
)

// These helpers let the fuzz tests call internal functions without a queue.

func Unwrap(e Envelope, body string) *queue.Message {
	m := &queue.Message{Body: []byte(body)}
	e.unwrap(m, body, []string{queue.DefaultKeyAttribute})
	return m
}

// DeadLetterOf builds a dead letter's attributes, using at most room bytes.
func DeadLetterOf(
	original map[string]types.MessageAttributeValue, settlement queue.Settlement, room int,
) (map[string]types.MessageAttributeValue, error) {
	return deadLetterAttributeBuilder{settlement: settlement, source: "work", original: original}.buildWithinBytes(room)
}

// FirstSent returns the original send time recorded in a message's attributes, or the zero time if there is none.
func FirstSent(received map[string]types.MessageAttributeValue) (time.Time, error) {
	p, err := parseOriginalAttributes(received)
	return p.SentAt, err
}

// NextDeadLetter builds the dead-letter attributes for a message with the given attributes and SQS timestamp.
func NextDeadLetter(
	received map[string]types.MessageAttributeValue, settlement queue.Settlement, sent time.Time,
) (map[string]types.MessageAttributeValue, error) {
	p, _ := parseOriginalAttributes(received)
	return deadLetterAttributeBuilder{
		settlement: settlement, source: "work", sentAt: optionaltime.Earliest(sent, p.SentAt), original: p.values,
	}.buildWithinBytes(maxMessageBytes)
}

// Ack calls Settle with [queue.Acked].
func (s *Source) Ack(ctx context.Context, m *queue.Message) error {
	_, err := s.Settle(ctx, m, queue.Settlement{Disposition: queue.Acked})
	return err
}

// Nack calls Settle with [queue.Nacked].
func (s *Source) Nack(ctx context.Context, m *queue.Message, delay time.Duration) error {
	_, err := s.Settle(ctx, m, queue.Settlement{Disposition: queue.Nacked, Delay: delay})
	return err
}

// DeadLetter calls Settle with [queue.DeadLettered].
func (s *Source) DeadLetter(ctx context.Context, m *queue.Message, settlement queue.Settlement) error {
	settlement.Disposition = queue.DeadLettered
	_, err := s.Settle(ctx, m, settlement)
	return err
}

// Restore returns the attributes that a message had before it became a dead letter.
func Restore(received map[string]types.MessageAttributeValue) (map[string]types.MessageAttributeValue, error) {
	p, err := parseOriginalAttributes(received)
	if err != nil {
		return nil, err
	}
	return p.values, nil
}

// WithBatchWindow sets how long deletes wait for a batch to fill; 0 means the default. Call it before the first
// receive.
func (s *Source) WithBatchWindow(d time.Duration) *Source {
	s.deletes = newCallBatcher(cmp.Or(d, batchWindow), s.deleteBatch)
	return s
}
