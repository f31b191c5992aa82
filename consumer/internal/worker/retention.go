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

// This file keeps a message from expiring while it waits; see [retrypolicy.Retention] for the rules. Every nack passes
// through FitToRetention, and every message waiting in memory is checked by endWaitIfOldLocked. A message's age can cut
// a wait short, but never prevents the message from starting.

func (d *Delivery) retention() retrypolicy.Retention {
	return retrypolicy.Retention{
		Start: d.Message.EnqueuedAt, Period: d.Message.Retention, Visibility: d.w.visibility,
		FailingSince: cmp.Or(d.Message.FailingSince, d.failedAt),
	}
}

// ReportFailure reports that the message failed or has an unknown outcome. As its retention runs out, such a message
// leaves the queue sooner than one that is merely waiting, for example on a rate limit or a running duplicate.
func (d *Delivery) ReportFailure() { d.failedAt = cmp.Or(d.failedAt, time.Now()) }

// IsTooOldToWait reports whether FitToRetention would turn a nack into a dead letter.
func (d *Delivery) IsTooOldToWait() bool {
	return d.retention().IsPastDeadline(time.Now()) && !d.w.hasRetryTopic() && d.HasDeadLetterQueue()
}

// HasDeadLetterQueue reports whether the source has a dead-letter queue to move the message to.
func (d *Delivery) HasDeadLetterQueue() bool { return !d.w.noDeadLetterQueue.Load() }

// HasRetryTopic reports whether a long delay moves the message to a retry topic, which lets its group continue.
func (d *Delivery) HasRetryTopic() bool { return d.w.hasRetryTopic() }

func (w *Worker) hasRetryTopic() bool { return w.caps.RetryTopicAfter > 0 }

// FitToRetention shortens a nack's delay to fit the broker's retention period. If the message cannot wait any longer,
// the returned settlement moves it to the dead-letter queue or a retry topic. The worker applies FitToRetention itself,
// so a task needs to call it only to log what will happen.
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
	if retention.IsPastDeadline(now) && d.w.hasRetryTopic() {
		s.KeepOrder = false
		s.Delay = max(s.Delay, d.w.caps.RetryTopicAfter+time.Second)
	}
	return s
}

// endWaitIfOldLocked settles a waiting lane head if it is too close to the end of its retention to be kept any longer.
// Otherwise it arms the timer for when that will be the case.
func (w *Worker) endWaitIfOldLocked(d *Delivery, now time.Time) {
	retention, e := d.retention(), &d.entry
	if retention.IsInFirstHalf(now.Add(monitorInterval)) { // The next tick is soon enough.
		return
	}
	if e.State() != sched.Delayed && !w.scheduler.IsThrottled(e) && !w.gate.isBlocked() { // Only needs a free slot.
		return
	}
	// Once an outage is over, treat the message as merely waiting rather than failing. Do the same while the store is
	// down, because no worker would receive a requeued message and no later record with its key could run instead. But
	// if the store is still down in the last minutes of the retention period, a failed record must leave its topic.
	storeIsDown := w.gate.isBlocked()
	inOutage := e.IsInOutage(now) && !storeIsDown
	if failing := inOutage || storeIsDown && retention.IsAlmostOver(now); !failing {
		retention.FailingSince = time.Time{}
	}
	deadline, ok := retention.Deadline()
	if ok && d.HasDeadLetterQueue() && w.checkDueOrArmTimerLocked(deadline, now) {
		w.settleAsyncLocked(d, settlementResult{Settlement: d.requeue(retrypolicy.RetentionEnding)})
		return
	}
	// Until the deadline, keep requeuing the message as a plain receive loop would. That raises its receive count, so
	// the queue can dead-letter it in time even if the worker is not permitted to. A partially completed message stays,
	// because each requeue would let the worker leave another message half done.
	shouldRequeue := inOutage && w.visibility > 0 && !e.CountsAsPartial()
	since := d.lane.headSince
	if shouldRequeue && w.checkDueOrArmTimerLocked(since.Add(retention.Limit(retention.Period, since)), now) {
		w.handOffLocked(d)
	}
}
