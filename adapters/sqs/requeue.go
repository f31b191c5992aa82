package sqs

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/broker/retrypolicy"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// This file returns the messages that no worker will settle, such as those that the last poll of a stop has brought.

// requeueDelay is one delay for all of ds, so that no message returns before an earlier one of its group. It is zero
// unless a message is running out of receives under the queue's maxReceiveCount. SQS counts each redelivery as a
// receive, so quick requeues could dead-letter a message that has never run. The retention of the oldest
// message limits the delay.
func (s *Source) requeueDelay(ds []*delivery) (delay time.Duration) {
	for _, d := range ds {
		delay = max(delay, s.receiveBudget(d).StopOrPauseDelay())
	}
	now := time.Now()
	for _, d := range ds {
		retention := retrypolicy.Retention{
			Start: d.message.EnqueuedAt, Period: d.message.Retention, Visibility: s.cachedVisibility(),
		}
		if retention.IsEnding(now) {
			return 0
		}
		delay = retention.Limit(delay, now)
	}
	return delay
}

// requeue returns messages that no worker will settle, in order. If that fails, they return after their visibility
// timeout. A message on its last delivery is dead-lettered instead, and lockVisibility then keeps it out of the nacks.
func (s *Source) requeue(ctx context.Context, ds []*delivery) {
	ctx, cancel := context.WithTimeout(ctx, batchTimeout)
	defer cancel()
	for _, d := range ds {
		if err := s.deadLetterIfLast(ctx, d); err != nil {
			s.cfg.Logger.WarnContext(ctx, "a message could not be dead-lettered; SQS will move it without a reason",
				"message_id", d.message.ID, "err", err)
		}
	}
	delay := s.requeueDelay(ds)
	for len(ds) > 0 {
		n := min(len(ds), maxBatchEntries)
		var batch []*delivery
		var changes []visibilityChange
		for _, d := range ds[:n] {
			if !d.hasVisibilityExpired() && d.lockVisibility(ctx) == nil {
				batch = append(batch, d)
				changes = append(changes, visibilityChange{d.handle, wholeSeconds(delay)})
			}
		}
		ds = ds[n:]
		if len(batch) == 0 {
			continue
		}
		var failed error
		s.changeVisibilityBatch(ctx, changes, func(i int, err error) {
			batch[i].unlockVisibility(stateAfterNack(err))
			if err != nil {
				failed = err
			}
		})
		s.untrackDelivery(batch...)
		if failed != nil {
			s.cfg.Logger.WarnContext(ctx, "messages could not be requeued; they return after their visibility timeout",
				"queue", queueNameOf(s.url), "err", failed)
		}
	}
}

func (s *Source) receiveBudget(d *delivery) retrypolicy.ReceiveBudget {
	return retrypolicy.ReceiveBudget{Used: d.message.ReceiveCount, Limit: s.Describe().MaxReceives}
}

// deadLetterIfLast dead-letters a message that SQS will not deliver again, and would move without its key or a reason.
// It does not use the batchers, because Close may have closed them.
func (s *Source) deadLetterIfLast(ctx context.Context, d *delivery) error {
	identityOf := s.identityOf.Load()
	if identityOf == nil || !s.receiveBudget(d).IsLast() {
		return nil
	}
	_ = s.rereadRedrivePolicy(ctx) // After an error, the last known limit applies.
	if !s.receiveBudget(d).IsLast() || d.hasVisibilityExpired() || d.lockVisibility(ctx) != nil {
		return nil
	}
	state := stateHeld
	defer func() { d.unlockVisibility(state) }()
	err := s.copyToDeadLetterQueue(ctx, d, queue.Settlement{
		Disposition: queue.DeadLettered, Reason: deadletter.Exhausted, Detail: dlqmeta.LastDeliveryDetail,
		Identity: (*identityOf)(d.message),
	})
	if err != nil {
		return err
	}
	s.cfg.Logger.WarnContext(ctx, "dead letter", "reason", deadletter.Exhausted, "err", dlqmeta.LastDeliveryDetail,
		"message_id", d.message.ID)
	s.deleteBatch(ctx, []string{d.handle}, func(_ int, deleteErr error) { err = deleteErr })
	if err == nil {
		state = stateDeleted
		s.untrackDelivery(d)
	}
	return s.wrapError("delete from", err)
}
