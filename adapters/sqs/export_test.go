package sqs

import (
	"cmp"
	"context"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/internal/stdext/optionaltime"
	"github.com/claimonce/claimonce/queue"
)

// What fuzzing calls without a queue.

func Unwrap(e Envelope, body string) *queue.Message {
	m := &queue.Message{Body: []byte(body)}
	e.unwrap(m, body, []string{queue.DefaultKeyAttribute})
	return m
}

// DeadLetterOf gives a dead letter's attributes.
func DeadLetterOf(
	original map[string]types.MessageAttributeValue, d queue.Settlement, room int,
) (map[string]types.MessageAttributeValue, error) {
	return deadLetterAttributeBuilder{settlement: d, source: "work", original: original}.buildWithinBytes(room)
}

// FirstSent gives the time of sending that a message's attributes tell, zero if none.
func FirstSent(received map[string]types.MessageAttributeValue) (time.Time, error) {
	p, err := parseOriginalAttributes(received)
	return p.SentAt, err
}

// NextDeadLetter gives the attributes of the dead letter that is made of a message which SQS says was sent then.
func NextDeadLetter(
	received map[string]types.MessageAttributeValue, d queue.Settlement, sent time.Time,
) (map[string]types.MessageAttributeValue, error) {
	p, _ := parseOriginalAttributes(received)
	return deadLetterAttributeBuilder{
		settlement: d, source: "work", sentAt: optionaltime.Earliest(sent, p.SentAt), original: p.values,
	}.buildWithinBytes(maxMessageBytes)
}

// Ack is short for Settle.
func (s *Source) Ack(ctx context.Context, m *queue.Message) error {
	_, err := s.Settle(ctx, m, queue.Settlement{Disposition: queue.Acked})
	return err
}

// Nack is short for Settle.
func (s *Source) Nack(ctx context.Context, m *queue.Message, delay time.Duration) error {
	_, err := s.Settle(ctx, m, queue.Settlement{Disposition: queue.Nacked, Delay: delay})
	return err
}

// DeadLetter is short for Settle.
func (s *Source) DeadLetter(ctx context.Context, m *queue.Message, d queue.Settlement) error {
	d.Disposition = queue.DeadLettered
	_, err := s.Settle(ctx, m, d)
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

// Gathering changes how long deletes wait for others, unless d is 0. Call it before the first receive.
func (s *Source) Gathering(d time.Duration) *Source {
	s.deletes = newCallBatcher(cmp.Or(d, batchWindow), s.deleteBatch)
	return s
}
