package sched

import (
	"cmp"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/broker/retrypolicy"
	"github.com/claimonce/claimonce/internal/stdext/enum"
)

// This file limits how many messages (entries) a worker holds: about one for each handler slot, plus a prefetch. In an
// outage, messages that are throttled after failures would fill that limit and keep healthy ones out. So they are
// parked: held in a separate, bounded pool. When that is full, some are evicted, which means nacked. Each nack uses up
// one of the receives that maxReceiveCount allows, so a message near that limit stays.
//
// A lane is a FIFO group, or the duplicates of one key. Only its first entry, the head, can run, and the others are
// parked or evicted with it. On a shared queue (SQS, but not a Kafka partition), any worker may get a nacked message.

// A capacityPoolKind says whether an entry counts against [Scheduler.ReceiveCapacity].
// The package comment says how entries change pools.
type capacityPoolKind uint8

const (
	poolActive capacityPoolKind = iota // It runs, or should start soon.
	poolParked                         // It is parked, because it or its lane's head is throttled.
	poolQueued                         // It waits behind its lane's head. No other worker could run it.
	poolIdle                           // Its job has returned, and it is being settled or waits for a short delay.
	numPools
)

func (p capacityPoolKind) String() string {
	return enum.Name(p, "active", "parked", "queued", "idle")
}

// A MessageCountAndBytes is a number of messages and their size.
type MessageCountAndBytes struct{ Messages, Bytes int }

func (b *MessageCountAndBytes) add(e *Entry) {
	b.Messages++
	b.Bytes += e.Size
}

func (b *MessageCountAndBytes) remove(e *Entry) {
	b.Messages--
	b.Bytes -= e.Size
}

// setPool is the only function that changes an entry's pool, so the counts follow it.
func (s *Scheduler) setPool(e *Entry, to capacityPoolKind) {
	s.usageByPool[e.pool].remove(e)
	s.usageByPool[to].add(e)
	e.pool = to
}

const (
	// MaxReceiveBatch is the maximum number of messages that SQS returns from one receive.
	MaxReceiveBatch = 10
	// maxQueuedBytes limits the memory of queued entries.
	maxQueuedBytes = 32 << 20
)

// ReceiveCapacity returns how many more messages the worker may receive. It is negative if the worker holds too many.
// docs/adr/0031-prefetch.md gives the reasons.
func (s *Scheduler) ReceiveCapacity(now time.Time) int {
	// Each slot allows one active entry. A hung entry is active too, but has given its slot away.
	capacity := s.cfg.Slots + s.countByState[Hung] - s.usageByPool[poolActive].Messages
	if !s.cfg.SharedQueue {
		return capacity + MaxReceiveBatch // No other worker could run the spare ones.
	}
	forBatches, forCalls := s.throughput.prefetchLimits(s.cfg.Slots, now)
	// The worker prefetches to fill its receive batches, and to keep slots busy during calls to the broker. Messages
	// that wait for their ack (idle entries) reduce the first kind, so that slow acks cannot pile up.
	leftByIdle := 2*MaxReceiveBatch - s.usageByPool[poolIdle].Messages
	return capacity + forCalls + min(forBatches, leftByIdle)
}

// moveToQueuedPool gives the capacity of an entry behind its lane's head to a lane that can run.
// There is space for the rest of a batch behind each head.
// A source that is not shared may deliver a long lane without a pause, so it gets none.
func (s *Scheduler) moveToQueuedPool(e *Entry) {
	all := s.usageByPool[poolQueued]
	maxHeads := s.cfg.Slots + MaxReceiveBatch
	fits := all.Messages < (MaxReceiveBatch-1)*maxHeads && all.Bytes+e.Size <= maxQueuedBytes
	if s.cfg.SharedQueue && fits {
		s.setPool(e, poolQueued)
	}
}

// releaseCapacity gives away the capacity of an entry whose job has returned,
// unless the next entry of its lane is about to need it.
// A throttled entry that could not be parked keeps its capacity, because that is what stops the worker from receiving.
func (s *Scheduler) releaseCapacity(e *Entry) {
	neededNext := e.state == Settling && len(e.lane.entries) > 1
	if s.cfg.SharedQueue && !neededNext && !s.shouldPark(e) {
		s.setPool(e, poolIdle)
	}
}

// shouldPark reports whether a throttled entry should free its capacity, so that the worker receives another message.
// That helps only if the worker may find something that could start instead. Otherwise it would just draw the backlog
// out of the broker.
func (s *Scheduler) shouldPark(e *Entry) bool {
	o := e.scope.operation
	switch {
	case !s.IsThrottled(e):
		return false
	case e.HasHitOutage(): // The error may concern this message alone.
		return true
	case (o.atJobLimit() || o.slowdown.active()) && s.receiveBudget(e).NearLimit():
		// Leave this backlog in the broker. It can last for many restarts, each of which would cost every held message
		// one of its last receives.
		return false
	case s.cfg.MultiOperation: // Another operation may be healthy.
		return true
	case o.atLimit(): // All tenants are at the limit.
		return false
	case o.slowdown.active() && s.cfg.SharedQueue && e.holdTime == 0:
		// Unknown outcomes have slowed this worker down, and may be its own fault. With no holdTime, a parked message
		// would never be nacked for a healthy worker to take.
		return false
	case o.slowdown.active() && !s.isParkedPoolFull(): // Healthy messages may follow a run of bad ones.
		return true
	}
	// Failures have throttled either its tenant's first tries or its tenant's retries. A new message could start
	// instead only if it is of the other kind, or of another tenant.
	return e.readyQueue.isRetryQueue() || s.cfg.MultiTenant
}

// parkLaneIfNeeded parks a head's lane if shouldPark says so. It returns false if the lane does not fit.
func (s *Scheduler) parkLaneIfNeeded(head *Entry, now time.Time) (fits bool) {
	if !s.shouldPark(head) {
		return true
	}
	for _, e := range head.lane.entries {
		if !s.park(e, now) {
			return false
		}
	}
	return true
}

// park puts an entry into the parked pool, and evicts other lanes until it fits.
// If none may go, the entry keeps its capacity. So the worker stops receiving instead of nacking a message until the
// broker dead-letters it.
func (s *Scheduler) park(e *Entry, now time.Time) (parked bool) {
	if e.pool == poolParked {
		return true
	}
	for s.isParkedPoolFull() {
		// An entry that is leaving anyway gives up its place first. Its message may be back before its nack is
		// confirmed, and would otherwise take two places in the pool and evict another for minutes.
		leaving := slices.IndexFunc(s.entries, func(e *Entry) bool {
			return e.pool == poolParked && e.state == Settling
		})
		if leaving >= 0 {
			s.setPool(s.entries[leaving], poolActive)
			continue
		}
		head := s.nextToEvict(e.lane)
		if head == nil {
			return false
		}
		s.evict(head, EvictOverflow, now)
	}
	s.setPool(e, poolParked)
	return true
}

func (s *Scheduler) isParkedPoolFull() bool {
	used, limit := s.usageByPool[poolParked], s.cfg.MaxParked
	return used.Messages >= limit.Messages || used.Bytes >= limit.Bytes
}

// nextToEvict returns the head of the lane to evict, or nil if none may be evicted.
func (s *Scheduler) nextToEvict(except *Lane) (next *Entry) {
	for _, e := range s.entries {
		candidate := e.pool == poolParked && e.isWaitingToRun() && e.lane != except
		if candidate && (next == nil || compareEvictionOrder(e, next) > 0) && s.canEvict(e) {
			next = e
		}
	}
	return next
}

// compareEvictionOrder is positive if a leaves before b.
//
// The scope (operation and tenant) with the most entries goes first, so a small one keeps its quick recovery.
// Within it, the message with the most receives is delayed longest, which saves calls to the broker.
// An untried message may be healthy, so an unavailable one leaves first.
func compareEvictionOrder(a, b *Entry) int {
	return cmp.Or(
		cmp.Compare(a.scope.entryCount, b.scope.entryCount),
		cmp.Compare(a.ReceiveCount, b.ReceiveCount),
		cmp.Compare(boolToInt(a.HasHitOutage()), boolToInt(b.HasHitOutage())),
	)
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// canEvict reports whether a lane may go back to free capacity.
// A head that has made only some of its provider calls stays, or it would no longer count against MaxPartial.
func (s *Scheduler) canEvict(head *Entry) bool {
	return !head.partial && !slices.ContainsFunc(head.lane.entries, func(e *Entry) bool {
		return s.receiveBudget(e).NearLimit()
	})
}

// LaneHasSpareReceives reports whether the waiting entries of e's lane may go back only to save time.
func (s *Scheduler) LaneHasSpareReceives(e *Entry) bool {
	return !slices.ContainsFunc(e.lane.entries, func(e *Entry) bool {
		return (e.state == Ready || e.state == Blocked) && !s.receiveBudget(e).HasSpare()
	})
}

func (s *Scheduler) receiveBudget(e *Entry) retrypolicy.ReceiveBudget {
	return retrypolicy.ReceiveBudget{Used: e.ReceiveCount, Limit: s.cfg.MaxReceives}
}

// longRunThreshold is when a run stops counting as a quick try.
const longRunThreshold = 30 * time.Second

// unparkIfLongRunning moves a long run back to the active pool.
//
// An entry stays parked during a quick try. Then the worker has new messages at hand when a slot gets free, and the
// retries cannot take every slot. A long run must take capacity, or the worker would hold jobs for a busy slot.
func (s *Scheduler) unparkIfLongRunning(e *Entry, now time.Time) {
	if e.pool == poolParked && s.checkDueOrScheduleWake(e.stateSince.Add(longRunThreshold), now) {
		s.setPool(e, poolActive)
	}
}

// An Eviction is the head of a lane that must go back to the broker. It is Settling, and its lane must follow it.
type Eviction struct {
	Entry  *Entry
	Reason EvictionReason
}

// EvictionReason is the reason for an [Eviction].
type EvictionReason uint8

// The reasons for an [Eviction].
const (
	EvictOverflow EvictionReason = iota // The parked pool is full. The message should be delayed for a while.
	// EvictOffload: Another worker may be able to start it sooner. It should be visible at once.
	EvictOffload
	EvictHoldExpired // The failures may be this worker's own. It should be visible at once.
)

// String returns the name that the test scripts in testdata use.
func (r EvictionReason) String() string { return enum.Name(r, "overflow", "offload", "hold-expired") }

// TakeEvictions returns what has been evicted since the last call.
func (s *Scheduler) TakeEvictions() []Eviction {
	evictions := s.evictions
	s.evictions = nil
	return evictions
}

// evict unparks the lane at once. Until its nacks are confirmed, the lane takes capacity instead.
// So the worker receives no faster than the broker takes messages back.
//
// After EvictHoldExpired, the lane stays parked until others need the space.
// Otherwise the worker would seem to hold too much.
// It would offload new messages, and they would come back as retries.
func (s *Scheduler) evict(head *Entry, reason EvictionReason, now time.Time) {
	s.evictions = append(s.evictions, Eviction{head, reason})
	s.MarkSettling(head, now)
	if reason == EvictHoldExpired {
		return
	}
	for _, e := range head.lane.entries {
		if e.pool == poolParked {
			s.setPool(e, poolActive)
		}
	}
}
