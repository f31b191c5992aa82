package sqs

import (
	"context"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// Settle implements [queue.Source]. It acks, nacks, dead-letters or abandons a message.
//
//   - An ack blocks until SQS confirms the delete. If LingerUntil is set, it waits up to a second to fill a batch.
//   - A nack's delay is rounded up to whole seconds and cannot extend beyond 12 hours after the message was received.
//   - Dead-lettering copies the message and then deletes the original. If the delete does not happen, the next delivery
//     produces a second copy.
//   - Abandoning a message does not call SQS. The message is redelivered after its visibility timeout.
func (s *Source) Settle(ctx context.Context, m *queue.Message, settlement queue.Settlement) (moved bool, err error) {
	switch settlement.Disposition {
	case queue.Acked:
		return false, s.ack(ctx, m, settlement.LingerUntil)
	case queue.Nacked:
		return false, s.nack(ctx, m, settlement.Delay)
	case queue.DeadLettered:
		return false, s.deadLetter(ctx, m, settlement)
	case queue.Abandoned:
		_, err := s.deliveryOf("abandon a message from", m)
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
	// Try the delete even if SQS rejected the receipt handle earlier. The work is done and recorded, so deleting is
	// harmless and may avoid a redelivery.
	case stateHeld, stateLost:
	}
	return s.wrapError(what, s.deleteMessage(ctx, d, lingerUntil))
}

func (s *Source) deleteMessage(ctx context.Context, d *delivery, lingerUntil <-chan struct{}) error {
	return s.deletes.submitAndWait(ctx, d.handle, lingerUntil, func(err error) {
		if err == nil {
			d.advanceState(stateDeleted)
			s.untrackDelivery(d)
		}
	})
}

func (s *Source) nack(ctx context.Context, m *queue.Message, delay time.Duration) error {
	const what = "nack a message from"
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
	delay = min(delay, maxVisibility) + time.Second - 1 // Round up, because wholeSeconds truncates.
	delay = max(min(delay, d.maxVisibilityTimeout()), 0)
	return s.wrapError(what, s.visibilityChanges.submitAndWait(ctx,
		visibilityChange{d.handle, wholeSeconds(delay)}, nil,
		func(err error) {
			st := stateAfterNack(err)
			d.unlockVisibility(st)
			if st != stateHeld {
				s.untrackDelivery(d)
			}
		}))
}

func wholeSeconds(d time.Duration) int32 { return int32(d / time.Second) } //nolint:gosec // at most twelve hours

// Extend implements [queue.Source]. SQS hides a message for at most 12 hours after it is received. Past that limit,
// Extend logs a single warning and returns [queue.ErrCannotExtend] without calling SQS. The handler keeps running, and
// its claim on the idempotency key prevents other deliveries from running.
func (s *Source) Extend(ctx context.Context, m *queue.Message) error {
	const what = "extend message visibility in"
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
		// Return ErrCannotExtend so that the handler keeps running. Its claim may still be valid, a standard queue has
		// no ordering to protect, and interrupting the handler could leave the outcome unknown.
		return s.wrapError(what, fmt.Errorf("%w: %w", errExpired, queue.ErrCannotExtend))
	}
	n := wholeSeconds(min(s.cachedVisibility(d.adopted), left))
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
	if !d.warned.Swap(true) {
		s.cfg.Logger.WarnContext(ctx, "a message has reached the visibility limit of twelve hours; "+
			"its handler keeps running, and the redelivery waits for the outcome",
			"queue", queueNameOf(s.url), "message_id", m.ID)
	}
}

var errMaxVisibility = fmt.Errorf("%w: SQS hides a message for at most %v after it is received",
	queue.ErrNotHeld, maxVisibility)

// visibilityRemaining returns how much longer SQS can hide the message.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_ChangeMessageVisibility.html
func (d *delivery) visibilityRemaining() time.Duration {
	return maxVisibility - time.Since(d.polledAt)
}

// maxVisibilityTimeout returns the longest visibility timeout that is safe to request.
func (d *delivery) maxVisibilityTimeout() time.Duration {
	return d.visibilityRemaining() - visibilityMargin
}

// visibilityMargin accounts for the time that a visibility change waits to be batched. Without it, the timeout could
// extend past the 12-hour limit, and SQS would reject the change.
const visibilityMargin = 2 * time.Second
