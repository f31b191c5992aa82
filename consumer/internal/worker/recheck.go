package worker

import (
	"time"

	"github.com/claimonce/claimonce/queue"
)

// A task that is about to wait a long time for another process may first check a few times whether that wait is still
// necessary. A recheck is only an optimization, so it must leave everything else as the long wait would: the worker
// keeps receiving, and the message does not return to the queue any sooner.

// CanRecheck reports whether d can stay for a [Delivery.Recheck] without delaying other messages. It cannot in a batch,
// which would have to wait for it, or if a nack would move it to a retry topic and let its group continue.
func (d *Delivery) CanRecheck() (ok bool) {
	w := d.w
	if w.batchMode || w.hasRetryTopic() && d.Message.Group != "" {
		return false
	}
	w.withLock(func() { ok = !w.scheduler.IsParkedPoolFull() })
	return ok
}

// CanRecheckOften reports whether frequent rechecks of d would leave the slots to other messages.
func (d *Delivery) CanRecheckOften() (ok bool) {
	d.w.withLock(func() { ok = d.w.scheduler.HasSpareStarts(&d.entry) })
	return ok
}

// Recheck is like [Postpone], but the message and its lane take no receive capacity while they wait. If the worker has
// to requeue the message before its next run, as in a shutdown, the redelivery is delayed until redeliverAt.
func (d *Delivery) Recheck(delay time.Duration, redeliverAt time.Time) queue.Settlement {
	d.redeliverAt = redeliverAt
	return Postpone(delay)
}

// IsWait reports whether a settlement makes the message run again later, after either a nack or a [Postpone].
func IsWait(s queue.Settlement) bool {
	return s.Disposition == queue.Nacked || s.Disposition == postponed
}
