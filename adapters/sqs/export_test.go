package sqs

import (
	"cmp"
	"context"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/queue"
)

// What fuzzing calls without a queue.

func Unwrap(e Envelope, body string) *queue.Message {
	m := &queue.Message{Body: []byte(body)}
	e.unwrap(m, body)
	return m
}

// Letter gives a dead letter's attributes.
func Letter(
	original map[string]types.MessageAttributeValue, d queue.Disposal, room int,
) (map[string]types.MessageAttributeValue, error) {
	return letterAttributes{disposal: d, source: "work", original: original}.within(room)
}

// FirstSent gives the time of sending that a message's attributes tell, zero if none.
func FirstSent(received map[string]types.MessageAttributeValue) (time.Time, error) {
	p, err := readOriginal(received)
	return p.Sent, err
}

// NextLetter gives the attributes of the dead letter that is made of a message which SQS says was sent then.
func NextLetter(
	received map[string]types.MessageAttributeValue, d queue.Disposal, sent time.Time,
) (map[string]types.MessageAttributeValue, error) {
	p, _ := readOriginal(received)
	return letterAttributes{
		disposal: d, source: "work", sent: retry.Earliest(sent, p.Sent), original: p.values,
	}.within(largestMessage)
}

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

// Restore returns the attributes that a message had before it became a dead letter.
func Restore(received map[string]types.MessageAttributeValue) (map[string]types.MessageAttributeValue, error) {
	p, err := readOriginal(received)
	if err != nil {
		return nil, err
	}
	return p.values, nil
}

// Gathering changes how long deletes wait for others, unless d is 0. Call it before the first receive.
func (s *Source) Gathering(d time.Duration) *Source {
	s.deletes = newBatcher(cmp.Or(d, gatherTime), s.deleteBatch)
	return s
}
