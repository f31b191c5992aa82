package sqs

import (
	"context"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/broker/retrypolicy"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// This file requeues messages that the worker will not settle, such as those that a poll returns during shutdown.

// requeueDelay returns a single delay for all of ds, so that no message becomes visible before an earlier one in its
// group. Like a worker that shuts down, it uses [retrypolicy.ReceiveBudget.StopOrPauseDelay].
func (s *Source) requeueDelay(ds []*delivery) (delay time.Duration) {
	for _, d := range ds {
		delay = max(delay, s.receiveBudget(d).StopOrPauseDelay())
	}
	now := time.Now()
	for _, d := range ds {
		retention := retrypolicy.Retention{
			Start: d.message.EnqueuedAt, Period: d.message.Retention, Visibility: s.cachedVisibility(d.adopted),
		}
		delay = retention.LimitAtClose(delay, now)
	}
	return delay
}

// requeue nacks, in order, messages that the worker will not settle. If a nack fails, the message is redelivered after
// its visibility timeout. A message on its last delivery is dead-lettered instead; it is then skipped by the nack loop
// because lockVisibility fails.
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
	for chunk := range slices.Chunk(ds, maxBatchEntries) {
		var batch []*delivery
		var changes []visibilityChange
		for _, d := range chunk {
			if !d.hasVisibilityExpired() && d.lockVisibility(ctx) == nil {
				batch = append(batch, d)
				changes = append(changes, visibilityChange{d.handle, wholeSeconds(delay)})
			}
		}
		if len(batch) == 0 {
			continue
		}
		var lastErr error
		s.changeVisibilityBatch(ctx, changes, func(i int, err error) {
			batch[i].unlockVisibility(stateAfterNack(err))
			if err != nil {
				lastErr = err
			}
		})
		s.untrackDelivery(batch...)
		if lastErr != nil {
			s.cfg.Logger.WarnContext(ctx, "messages could not be requeued; they reappear after the visibility timeout",
				"queue", queueNameOf(s.url), "err", lastErr)
		}
	}
}

func (s *Source) receiveBudget(d *delivery) retrypolicy.ReceiveBudget {
	return retrypolicy.ReceiveBudget{Used: d.message.ReceiveCount, Limit: s.Describe().MaxReceives}
}

// deadLetterIfLast dead-letters the message if this is its last delivery, because SQS would move it to the
// dead-letter queue without recording its key or a reason. The batchers are bypassed because Close may have closed
// them.
func (s *Source) deadLetterIfLast(ctx context.Context, d *delivery) error {
	identityOf := s.identityOf.Load()
	if identityOf == nil || !s.receiveBudget(d).IsLast() {
		return nil
	}
	_ = s.rereadRedrivePolicy(ctx) // On error, use the last known maxReceiveCount.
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
