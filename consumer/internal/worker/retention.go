package worker

import (
	"cmp"
	"time"

	"github.com/claimonce/claimonce/consumer/internal/sched"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/broker/retrypolicy"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// This file keeps a message from expiring while it waits. [retrypolicy.Retention] has the rules. Every nack passes
// through FitToRetention, and every message that waits in memory through endHoldIfOldLocked. Age only ends waits: it
// never keeps a message from starting.

func (d *Delivery) retention() retrypolicy.Retention {
	return retrypolicy.Retention{
		Start: d.Message.EnqueuedAt, Period: d.Message.Retention, Visibility: d.w.visibility,
		FailingSince: cmp.Or(d.Message.FailingSince, d.failedAt),
	}
}

// ReportFailure reports that the message has failed, or has an unknown outcome. A message that only waits for its turn,
// as behind a rate limit or a running duplicate, is kept for longer.
func (d *Delivery) ReportFailure() { d.failedAt = cmp.Or(d.failedAt, time.Now()) }

// IsTooOldToWait reports whether FitToRetention would make a dead letter of a nack.
func (d *Delivery) IsTooOldToWait() bool {
	return d.retention().IsEnding(time.Now()) && !d.w.hasRetryTopic() && d.HasDeadLetterQueue()
}

// HasDeadLetterQueue reports whether the message can leave its queue without a success.
func (d *Delivery) HasDeadLetterQueue() bool { return !d.w.noDeadLetterQueue.Load() }

func (w *Worker) hasRetryTopic() bool { return w.caps.RetryTopicAfter > 0 }

// FitToRetention shortens a nack's delay, or takes a message that may wait no longer out of its queue.
// The worker applies it to every settlement, so a task needs it only to log what will happen.
func (d *Delivery) FitToRetention(s queue.Settlement) queue.Settlement {
	if s.Disposition != queue.Nacked {
		return s
	}
	if d.IsTooOldToWait() {
		return queue.Settlement{
			Disposition: queue.DeadLettered, Reason: deadletter.RetentionEnding, Detail: dlqmeta.RetentionDetail,
			Attempts: s.Attempts,
		}
	}
	retention, now := d.retention(), time.Now()
	s.Delay = retention.Limit(s.Delay, now)
	s.FailingSince = retention.FailingSince
	if retention.IsEnding(now) && d.w.hasRetryTopic() {
		s.KeepOrder = false
		s.Delay = max(s.Delay, d.w.caps.RetryTopicAfter+time.Second)
	}
	return s
}

// endHoldIfOldLocked settles a waiting head that may be held no longer. Otherwise it sets the timer for that moment.
func (w *Worker) endHoldIfOldLocked(d *Delivery, now time.Time) {
	retention, e := d.retention(), &d.entry
	if retention.IsYoung(now.Add(monitorInterval)) { // The next tick is soon enough.
		return
	}
	if e.State() != sched.Delayed && !w.scheduler.IsThrottled(e) && !w.gate.isBlocked() { // It gets the next slot.
		return
	}
	// After an outage, a message only waits for its turn. So do all while the store is down: no worker would receive
	// one that went back, and no later record of its key could run in its place. But in the last minutes of such an
	// outage, a failed record must leave its topic too.
	storeIsDown := w.gate.isBlocked()
	inOutage := e.IsInOutage(now) && !storeIsDown
	if failing := inOutage || storeIsDown && retention.IsAlmostOver(now); !failing {
		retention.FailingSince = time.Time{}
	}
	deadline, ok := retention.Deadline()
	if ok && d.HasDeadLetterQueue() && w.checkDueOrArmTimerLocked(deadline, now) {
		w.settleAsyncLocked(d, settlementResult{Settlement: d.orderPreservingNack(0)}) // FitToRetention does the rest.
		return
	}
	// Until then, it uses up its receives as in a plain loop, so that its queue can dead-letter it in time even if the
	// worker may not. A partial one stays, because each return would let the worker leave another half done.
	returns := inOutage && w.visibility > 0 && !e.CountsAsPartial()
	since := d.lane.headSince
	if returns && w.checkDueOrArmTimerLocked(since.Add(retention.Limit(retention.Period, since)), now) {
		w.returnAfterHoldLocked(d)
	}
}
