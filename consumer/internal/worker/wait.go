package worker

import (
	"time"

	"github.com/claimonce/claimonce/internal/broker/retrypolicy"
	"github.com/claimonce/claimonce/queue"
)

// Wait returns the settlement for a message that failed or has to wait. It carries out the decision of
// [retrypolicy.Place], within the message's retention period.
func (d *Delivery) Wait(wait retrypolicy.Wait) queue.Settlement {
	situation := d.situation()
	situation.CanPark = wait.Recheck > 0 && d.canParkFor(wait.Recheck)
	p := retrypolicy.Place(wait, situation, retrypolicy.RandomJitter)
	switch p.Location {
	case retrypolicy.Parked:
		d.redeliverAt = time.Now().Add(p.RequeueDelay)
		return Postpone(p.Delay)
	case retrypolicy.Kept:
		return Postpone(p.Delay)
	case retrypolicy.InDeadLetterQueue:
		return lastDeliveryDeadLetter(0)
	case retrypolicy.InQueue:
	}
	return d.FitToRetention(queue.Settlement{Disposition: queue.Nacked, Delay: p.Delay, Backoff: wait.Backoff})
}

// StopOrPauseNack returns the nack for a message that was interrupted or kept from running by a shutdown or a pause.
func (d *Delivery) StopOrPauseNack() queue.Settlement {
	// If the store never responded during the batch, it is probably hanging. Without a delay, Lambda would keep
	// redelivering the message immediately until it reached maxReceiveCount and was dead-lettered.
	if w := d.w; w.batchMode && !w.storeResponded.Load() && time.Since(w.startedAt) >= time.Second {
		return d.Wait(retrypolicy.OutageWait(d.ReceiveBudget(), 0, 0, false))
	}
	return d.requeue(retrypolicy.StopOrPause)
}

// requeue returns the nack for a message that the worker cannot keep. On the last delivery, or at the end of the
// retention period, settle turns the nack into a dead letter.
func (d *Delivery) requeue(cause retrypolicy.Cause) queue.Settlement {
	delay, keepOrder := retrypolicy.Requeue(cause, d.situation(), retrypolicy.RandomJitter)
	return queue.Settlement{Disposition: queue.Nacked, Delay: delay, KeepOrder: keepOrder}
}

func (d *Delivery) situation() retrypolicy.Situation {
	return retrypolicy.Situation{
		Receives: d.ReceiveBudget(), Visibility: d.w.retryBase, InBatch: d.w.batchMode,
		SharedQueue: d.w.caps.CompetingConsumers, RetryAfter: time.Until(d.retryAt),
	}
}

// canParkFor reports whether d can stay for the given time without risking its expiry or delaying other messages. With
// a retry topic, a nack would let the rest of its group continue.
func (d *Delivery) canParkFor(delay time.Duration) (ok bool) {
	// On its last receive, the alternative is a dead letter, and endWaitIfOldLocked still prevents the expiry.
	isTooOld := !d.retention().IsInFirstHalf(time.Now().Add(delay)) && !d.ReceiveBudget().IsLast()
	if isTooOld || d.w.hasRetryTopic() && d.Message.Group != "" {
		return false
	}
	d.w.withLock(func() { ok = d.w.scheduler.CanPark(&d.entry) })
	return ok
}

// IsParked reports whether the current run has asked to stay for a recheck.
func (d *Delivery) IsParked() bool { return !d.redeliverAt.IsZero() }

// CanRecheckOften reports whether frequent rechecks of d would leave the slots to other messages.
func (d *Delivery) CanRecheckOften() (ok bool) {
	d.w.withLock(func() { ok = d.w.scheduler.HasSpareStarts(&d.entry) })
	return ok
}
