package worker

import (
	"time"

	"github.com/claimonce/claimonce/internal/broker/retrypolicy"
	"github.com/claimonce/claimonce/queue"
)

// Wait returns the settlement for a message that failed, or has to wait for some reason specific to it. It carries out
// the decision of [retrypolicy.Place], within the message's retention period.
func (d *Delivery) Wait(wait retrypolicy.Wait) queue.Settlement {
	situation := retrypolicy.Situation{Receives: d.ReceiveBudget(), Visibility: d.w.visibility, InBatch: d.w.batchMode}
	situation.CanPark = wait.Recheck > 0 && d.canParkFor(wait.Recheck)
	p := retrypolicy.Place(wait, situation, retrypolicy.RandomJitter)
	switch p.Location {
	case retrypolicy.Parked:
		d.redeliverAt = time.Now().Add(p.RequeueDelay)
		return Postpone(p.Delay)
	case retrypolicy.Held:
		return Postpone(p.Delay)
	case retrypolicy.InDeadLetterQueue:
		return lastDeliveryDeadLetter(0)
	case retrypolicy.InQueue:
	}
	nack := Nack(p.Delay)
	nack.Backoff = wait.Backoff
	return d.FitToRetention(nack)
}

// canParkFor reports whether d can stay for the given time without risking its expiry or delaying other messages. With
// a retry topic, a nack would let the rest of its group continue.
func (d *Delivery) canParkFor(delay time.Duration) (ok bool) {
	if !d.retention().IsInFirstHalf(time.Now().Add(delay)) || d.w.hasRetryTopic() && d.Message.Group != "" {
		return false
	}
	d.w.withLock(func() { ok = d.w.scheduler.CanPark(&d.entry) })
	return ok
}

// RetryLater is short for a [Delivery.Wait] with nothing but a delay.
func (d *Delivery) RetryLater(delay time.Duration) queue.Settlement {
	return d.Wait(retrypolicy.Wait{Delay: delay})
}

// IsParked reports whether the current run has asked to stay for a recheck.
func (d *Delivery) IsParked() bool { return !d.redeliverAt.IsZero() }

// CanRecheckOften reports whether frequent rechecks of d would leave the slots to other messages.
func (d *Delivery) CanRecheckOften() (ok bool) {
	d.w.withLock(func() { ok = d.w.scheduler.HasSpareStarts(&d.entry) })
	return ok
}
