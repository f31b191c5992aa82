package sqs

import (
	"context"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// Settle implements [queue.Source]. It ends a delivery.
//
//   - An ack waits until SQS has confirmed the delete. With LingerUntil, it waits up to a second to fill a batch.
//   - A nack's delay is rounded up to whole seconds. It ends at most twelve hours after the message was received.
//   - A dead letter is copied first and deleted then. After a failure in between, the next delivery adds another copy.
//   - Abandoning a message makes no call. It returns after its visibility timeout.
func (s *Source) Settle(ctx context.Context, m *queue.Message, settlement queue.Settlement) (moved bool, err error) {
	switch settlement.Disposition {
	case queue.Acked:
		return false, s.ack(ctx, m, settlement.LingerUntil)
	case queue.Nacked:
		return false, s.nack(ctx, m, settlement.Delay)
	case queue.DeadLettered:
		return false, s.deadLetter(ctx, m, settlement)
	case queue.Abandoned:
		_, err := s.deliveryOf("abandon a message of", m)
		return false, err
	}
	return false, fmt.Errorf("sqs: settle message %s: invalid disposition %d", m.ID, settlement.Disposition)
}

func (s *Source) ack(ctx context.Context, m *queue.Message, lingerUntil <-chan struct{}) error {
	const what = "delete from"
	d, err := s.deliveryOf(what, m)
	if err != nil {
		return err
	}
	switch d.currentState() {
	case stateDeleted:
		return nil
	case stateNacked:
		return s.wrapError(what, errAlreadySettled)
	// Try the delete even if SQS has rejected the receipt handle before. The work is done and recorded, so a delete can
	// only save a redelivery.
	case stateHeld, stateLost:
	}
	return s.wrapError(what, s.deletes.submitAndWait(ctx, d.handle, lingerUntil, func(err error) {
		if err == nil {
			d.advanceState(stateDeleted)
			s.untrackDelivery(d)
		}
	}))
}

func (s *Source) nack(ctx context.Context, m *queue.Message, delay time.Duration) error {
	const what = "nack a message of"
	d, err := s.deliveryOf(what, m)
	if err != nil {
		return err
	}
	if err := d.lockVisibility(ctx); err != nil {
		return s.wrapError(what, err)
	}
	if d.hasVisibilityExpired() {
		d.unlockVisibility(stateHeld)
		return s.wrapError(what, errExpired)
	}
	delay = min(delay, maxVisibility) + time.Second - 1 // wholeSeconds then rounds up.
	delay = max(min(delay, d.maxVisibilityTimeout()), 0)
	return s.wrapError(what, s.visibilityChanges.submitAndWait(ctx, visibilityChange{d.handle, wholeSeconds(delay)},
		nil,
		func(err error) {
			st := stateAfterNack(err)
			d.unlockVisibility(st)
			if st != stateHeld {
				s.untrackDelivery(d)
			}
		}))
}

func wholeSeconds(d time.Duration) int32 { return int32(d / time.Second) } //nolint:gosec // at most twelve hours

// Extend implements [queue.Source]. SQS hides a message for at most twelve hours after its receipt.
// After that, Extend warns once, makes no call and returns [queue.ErrCannotExtend].
// The handler goes on, and its claim on the idempotency key keeps other deliveries from running.
func (s *Source) Extend(ctx context.Context, m *queue.Message) error {
	const what = "extend the visibility in"
	d, err := s.deliveryOf(what, m)
	if err != nil {
		return err
	}
	if err := d.lockVisibility(ctx); err != nil {
		return s.wrapError(what, err)
	}
	left := d.maxVisibilityTimeout()
	if left < time.Second { // a timeout of zero would requeue the message
		d.unlockVisibility(stateHeld)
		s.warnMaxVisibility(ctx, m, d)
		return s.wrapError(what, queue.ErrCannotExtend)
	}
	if d.hasVisibilityExpired() {
		d.unlockVisibility(stateHeld)
		if isFIFO(s.url) {
			return s.wrapError(what, errExpired)
		}
		// ErrCannotExtend lets the handler go on: its claim may still be valid, and a standard queue has no order. An
		// interruption could make the outcome unknown.
		return s.wrapError(what, fmt.Errorf("%w: %w", errExpired, queue.ErrCannotExtend))
	}
	n := wholeSeconds(min(s.cachedVisibility(), left))
	return s.wrapError(what, s.visibilityChanges.submitAndWait(ctx, visibilityChange{d.handle, n}, nil,
		func(err error) {
			st := stateAfterNack(err)
			if err == nil {
				st = stateHeld
			}
			d.recordExtension(time.Now().Add(time.Duration(n)*time.Second), err == nil)
			d.unlockVisibility(st)
			if st != stateHeld {
				s.untrackDelivery(d)
			}
		}))
}

func (s *Source) warnMaxVisibility(ctx context.Context, m *queue.Message, d *delivery) {
	d.mu.Lock()
	warned := d.warned
	d.warned = true
	d.mu.Unlock()
	if !warned {
		s.cfg.Logger.WarnContext(ctx, "a message has reached the visibility limit of twelve hours; "+
			"its handler goes on, and the redelivery waits for the outcome",
			"queue", queueNameOf(s.url), "message_id", m.ID)
	}
}

var errMaxVisibility = fmt.Errorf("%w: SQS hides a message for %v at most after it was received",
	queue.ErrNotHeld, maxVisibility)

// visibilityRemaining returns how much longer SQS can hide the message.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_ChangeMessageVisibility.html
func (d *delivery) visibilityRemaining() time.Duration {
	return maxVisibility - time.Since(d.receivedAt)
}

// maxVisibilityTimeout returns the longest visibility timeout that is safe to request.
func (d *delivery) maxVisibilityTimeout() time.Duration {
	return d.visibilityRemaining() - visibilityMargin
}

// visibilityMargin allows for the wait for a batch, because SQS rejects a timeout that ends beyond its limit.
const visibilityMargin = 2 * time.Second
