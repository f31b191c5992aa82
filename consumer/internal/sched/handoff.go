package sched

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/std/optionaltime"
)

// A worker cannot distinguish an outage from a local problem, such as a broken network route or an outdated API key. On
// a shared queue such as SQS, it therefore retries a message in memory only until its handoff timeout, and then
// nacks the message so that another worker can try. The rest of the message's lane (its FIFO group, or the duplicates
// of its key) is nacked with it.

const (
	// untriedGrace is how long beyond its handoff timeout an untried entry may wait for a trial.
	untriedGrace = time.Minute
	// outageStreak is how many unavailable first tries in a row suggest an outage rather than a few bad messages.
	outageStreak = 8
	// minRetentionForGrace keeps untriedGrace well below a tenth of the retention period. Untried entries can fill the
	// worker and stop it from receiving, but a failing message must be received during the last tenth of that period
	// to be dead-lettered before it expires.
	minRetentionForGrace = time.Hour
)

// randomHandoffTimeout returns how long this worker may keep e while failures delay it. It returns 0, meaning no limit,
// if a nack would bring the message too close to the queue's maxReceiveCount.
//
// The jitter is deliberately wide. Healthy workers receive only as many messages as they can start, so if many were
// nacked at once, the failing worker would receive most of them again.
func (s *Scheduler) randomHandoffTimeout(e *Entry) time.Duration {
	mean, ok := s.receiveBudget(e).HandoffTimeout()
	if !ok {
		return 0
	}
	end := e.arrivedAt.Add(mean/2 + time.Duration(s.rng.Int64N(int64(mean))))
	// Round the expiry so that entries in a large backlog expire in groups and can be nacked and received in batches.
	const distinctEnds = 100
	rounded := end.Truncate(mean / distinctEnds)
	return max(rounded.Sub(e.arrivedAt), mean/2)
}

// SetMaxReceives updates the scheduler after the queue's maxReceiveCount changes. It clears the handoff timeout of any
// entry that can no longer afford a nack under the new limit.
func (s *Scheduler) SetMaxReceives(limit int) {
	if limit == s.cfg.MaxReceives {
		return
	}
	s.cfg.MaxReceives = limit
	for _, e := range s.entries {
		if _, canRequeue := s.receiveBudget(e).HandoffTimeout(); !canRequeue {
			e.handoffTimeout = 0
		}
	}
}

// postponeHandoff keeps the entry on this worker until at least t. It is used to honor a Retry-After, which the next
// worker would not know about.
func (e *Entry) postponeHandoff(t time.Time) {
	if e.handoffTimeout > 0 {
		e.handoffTimeout = max(e.handoffTimeout, t.Sub(e.arrivedAt))
	}
}

// isDueForHandoff reports whether a waiting entry has been kept for too long and should be nacked along with its lane.
// It does not schedule a wake-up, because the periodic calls to ProcessDueTimers are precise enough and allow more
// nacks to be batched.
func (s *Scheduler) isDueForHandoff(e *Entry, now time.Time) bool {
	switch {
	// MaxPartial limits the number of half-done operations, such as payouts with money reserved, but it counts only
	// those that this worker has. Nacking one would let the worker start another.
	case e.partial:
		return false
	// There is no sign that this worker is broken: the entry is not throttled by failures, and starts are not suspended
	// (as they would be if the store were unreachable).
	case !s.suspended && !e.IsThrottledByFailures():
		return false
	case now.Sub(e.arrivedAt) < e.handoffTimeout:
		return false
	case !s.suspended && e.getsUntriedGrace() && now.Sub(e.arrivedAt) < e.handoffTimeout+untriedGrace:
		return false
	}
	// Eviction nacks the whole lane, so keep the lane if any of its entries has no handoff timeout, which means that
	// the entry has too few receives left or that the queue is not shared.
	return !slices.ContainsFunc(e.lane.entries, func(e *Entry) bool { return e.handoffTimeout == 0 })
}

// getsUntriedGrace reports whether e may stay for untriedGrace. Another message's Retry-After can pause first tries for
// longer than the first handoff timeout, and a nack would make e a retry, which waits behind all the failing messages.
func (e *Entry) getsUntriedGrace() bool {
	if e.Retention > 0 && e.Retention < minRetentionForGrace {
		return false
	}
	// The workers are behind. Older messages may be about to expire, so the grace must not slow receiving any further.
	if e.Age > untriedGrace {
		return false
	}
	return !e.isRetry() && e.readyQueue.credit == 0 && e.scope.failedFirstTries < outageStreak
}

// IsThrottled reports whether e is a lane head that would have to wait even if a slot were free, either because of
// failures or because its operation is at its own concurrency limit.
func (s *Scheduler) IsThrottled(e *Entry) bool {
	return e.isWaitingToRun() && (e.IsThrottledByFailures() || e.scope.operation.atTaskLimit())
}

// IsInOutage reports whether the waiting lane head e is a retry that is throttled by ongoing failures. It returns false
// for an entry that has never been tried, and for one that is only waiting for a slot after the outage has ended.
func (e *Entry) IsInOutage(now time.Time) bool {
	if e.state == Delayed {
		return e.HasHitOutage()
	}
	const window = 4 * maxTrialInterval
	failedAt := optionaltime.Latest(e.scope.firstTries.failedAt, e.scope.retries.failedAt)
	onlyTrials := e.readyQueue.credit == 0 && now.Sub(failedAt) < window
	return e.isRetry() && (onlyTrials || e.scope.operation.slowdown.active())
}

// IsThrottledByFailures reports whether e is waiting because of its own failure or the failures of other entries. Other
// entries can use up the start credit of e's ready queue, or leave too many operations half done or with unknown
// outcomes.
func (e *Entry) IsThrottledByFailures() bool {
	o := e.scope.operation
	return e.HasHitOutage() || e.readyQueue.credit == 0 || o.atPartiallyCompletedLimit() || o.slowdown.active()
}
