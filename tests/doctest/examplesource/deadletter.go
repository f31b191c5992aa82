package examplesource

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

func (s *Source) deadLetter(ctx context.Context, d *delivery, settlement queue.Settlement) error {
	if s.cfg.DeadLetters == "" {
		return fmt.Errorf("%w: set Config.DeadLetters", queue.ErrNoDeadLetterQueue)
	}
	headers := d.headersForCopy(settlement.Identity)
	headers[deadletter.AttributeReason] = settlement.Reason
	headers[deadletter.AttributeDetail] = settlement.Detail
	headers[deadletter.AttributeAttempts] = strconv.Itoa(settlement.Attempts)
	headers[deadletter.AttributeHistory] = settlement.History
	headers[deadletter.AttributeSource] = s.cfg.Queue
	return s.move(ctx, d, s.cfg.DeadLetters, headers)
}

// move copies a message to another queue and then deletes the original. Deleting first could lose it in a crash.
func (s *Source) move(ctx context.Context, d *delivery, to string, headers map[string]string) error {
	// Confirm that we still hold the message. If it was redelivered to another worker, leave the copy to that worker.
	if err := s.cfg.Client.Touch(ctx, s.cfg.Queue, d.Receipt, s.cfg.Visibility); err != nil {
		return err
	}
	if _, err := s.cfg.Client.Publish(ctx, to, headers, d.Body); err != nil {
		return err
	}
	if err := s.cfg.Client.Delete(ctx, s.cfg.Queue, d.Receipt); err != nil {
		return fmt.Errorf("%w: %w", queue.ErrOriginalNotDeleted, err)
	}
	return nil
}

// headersForCopy returns the headers for a copy of the message: the producer's headers, the identity, and the original
// send time. Without that time, a redriven copy would look new and would be paid again if its record had expired.
func (d *delivery) headersForCopy(identity string) map[string]string {
	headers := map[string]string{}
	maps.Copy(headers, d.Headers)
	maps.DeleteFunc(headers, func(name, _ string) bool { return strings.HasPrefix(name, deadletter.AttributePrefix) })
	headers[deadletter.AttributeIdentity] = identity

	m := d.message()
	headers[deadletter.AttributeSentAt] = m.SentAt.UTC().Format(time.RFC3339Nano)
	if m.DecodeErr != nil { // The original send time is invalid, so the copy must be rejected too.
		headers[deadletter.AttributeSentAt] = "unknown"
	}
	return headers
}

// readDeadLetter sets m's dead-letter reason, origin, identity and original send time from its headers, if they are
// present.
func (d *delivery) readDeadLetter(m *queue.Message) {
	m.DeadLetterReason, _, _ = m.Attribute(deadletter.AttributeReason)
	origin, _, _ := m.Attribute(deadletter.AttributeSource)
	if m.DeadLetterReason != "" && origin != d.source.cfg.Queue {
		m.DeadLetterOf = origin
	}
	m.Identity, _, _ = m.Attribute(deadletter.AttributeIdentity)
	text, copied, _ := m.Attribute(deadletter.AttributeSentAt)
	if !copied {
		return
	}
	sent, err := time.Parse(time.RFC3339, text)
	switch {
	case err != nil || sent.IsZero():
		m.DecodeErr = errors.New("header " + deadletter.AttributeSentAt + " is not a valid timestamp")
	case sent.Before(m.SentAt): // Anyone can set this header, so never let it make a message look newer.
		m.SentAt = sent
	}
}
