package worker

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/claimonce/claimonce/consumer/internal/sched"
	"github.com/claimonce/claimonce/internal/std/optionaltime"
	"github.com/claimonce/claimonce/queue"
)

// This file builds the snapshot behind a consumer's metrics and its readiness and liveness probes. A stall fails the
// liveness probe, so it is reported only if a restart can help, and not for a slow handler, a pause or an outage. A
// handler is hung if it keeps running after its context is done.

// Health is the worker's part of consumer.Health, which documents the fields.
type Health struct {
	Receiving   bool
	PausedSince time.Time
	LastReceive time.Time
	ReceiveErr  error
	StoreErr    error
	Stalled     error

	Stats // totals across all operations
	// Operations holds the stats for each [sched.OperationTenantScope].Operation. An operation with no messages and no
	// failures may be absent.
	Operations map[string]Stats
}

// Stats is the worker's part of consumer.Stats, which documents the fields.
type Stats struct {
	InFlight                       int
	Running                        int
	RunningSince                   time.Time
	HungHandlers                   int
	LeakedHandlers                 int
	ProviderErr                    error
	FailingSince                   time.Time
	FailingWidely                  bool
	SlowedSince                    time.Time
	Parked                         int
	BlockedGroups                  int
	BlockedSince                   time.Time
	ExtendFailures, SettleFailures int64
}

// add merges other into s, summing the counts and keeping the earliest times and the first error.
func (s *Stats) add(other Stats) {
	s.InFlight += other.InFlight
	s.Running += other.Running
	s.HungHandlers += other.HungHandlers
	s.LeakedHandlers += other.LeakedHandlers
	s.Parked += other.Parked
	s.BlockedGroups += other.BlockedGroups
	s.ExtendFailures += other.ExtendFailures
	s.SettleFailures += other.SettleFailures
	s.RunningSince = optionaltime.Earliest(s.RunningSince, other.RunningSince)
	s.FailingSince = optionaltime.Earliest(s.FailingSince, other.FailingSince)
	s.FailingWidely = s.FailingWidely || other.FailingWidely
	s.SlowedSince = optionaltime.Earliest(s.SlowedSince, other.SlowedSince)
	s.BlockedSince = optionaltime.Earliest(s.BlockedSince, other.BlockedSince)
	s.ProviderErr = cmp.Or(s.ProviderErr, other.ProviderErr)
}

// addStats adds delta to both the operation's stats and the totals.
func (h *Health) addStats(operation string, delta Stats) {
	stats := h.Operations[operation]
	stats.add(delta)
	h.Operations[operation] = stats
	h.add(delta)
}

// Health returns the worker's current state. It makes no calls to the broker or the store.
func (w *Worker) Health() Health {
	h, _ := w.healthSnapshot()
	return h
}

// healthInputs holds the state from which [Health] is computed.
type healthInputs struct {
	health          Health                     // excludes the stats, which healthSnapshot computes
	settledCounts   [queue.Abandoned + 1]int64 // deliveries by disposition
	progressAt      time.Time                  // when a delivery last arrived, became due, finished or was settled
	polledAt        time.Time                  // when the last receive began
	receiveFailedAt time.Time                  // when a receive last failed

	checkingSince time.Time // when the current startup check or ping began; zero if none is running
	// stallResetAt is when the monitor last saw a legitimate reason for a lack of progress, such as a long-running
	// handler. Stalls are measured from this time. Otherwise the worker would appear stalled the moment that reason
	// went away, and would be restarted.
	stallResetAt time.Time
}

// healthSnapshot returns the worker's current state and its longest-running delivery.
func (w *Worker) healthSnapshot() (h Health, oldest *Delivery) {
	var caps queue.Capabilities
	w.withLock(func() { caps = w.caps })
	var polledAt time.Time
	if caps.LastPoll != nil {
		polledAt = caps.LastPoll()
	}
	var sourceErr error
	if caps.FatalErr != nil {
		sourceErr = caps.FatalErr()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	h = w.health
	h.LastReceive = optionaltime.Latest(h.LastReceive, polledAt)
	h.Receiving = h.Receiving && !w.gate.isBlockedBy(tooManyHung)
	if w.storeOutage.reported { // A ping failed, or the errors have persisted for outageReportDelay.
		h.StoreErr = w.storeOutage.err
	}
	oldest = w.collectStatsLocked(&h, time.Now())
	// A paused worker does not receive, so nothing else would clear a stale error.
	if !h.PausedSince.IsZero() || w.receivingRecoveredLocked(h.LastReceive) {
		h.ReceiveErr = nil
	}
	h.Stalled = w.detectStallLocked(h, sourceErr)
	return h, oldest
}

// collectStatsLocked fills in Stats and Operations. It returns the delivery that has been running longest.
func (w *Worker) collectStatsLocked(h *Health, now time.Time) (oldest *Delivery) {
	h.Operations = map[string]Stats{}
	for _, operation := range slices.Sorted(maps.Keys(w.failuresByOperation)) { // Sort to keep ProviderErr stable.
		h.addStats(operation, w.failureStatsLocked(operation, now))
	}
	w.laneSet.forEachBlockedGroup(now, func(operation string, since time.Time) {
		h.addStats(operation, Stats{BlockedGroups: 1, BlockedSince: since})
	})
	for _, d := range w.inFlight {
		stats := w.deliveryStatsLocked(d)
		if stats.Running > 0 && (oldest == nil || stats.RunningSince.Before(h.RunningSince)) {
			oldest = d
		}
		h.addStats(d.Scope.Operation, stats)
	}
	return oldest
}

func (w *Worker) failureStatsLocked(operation string, now time.Time) Stats {
	f := w.failuresByOperation[operation]
	stats := Stats{ExtendFailures: f.extendFailures, SettleFailures: f.settleFailures}
	stats.FailingWidely = w.gate.isBlockedBy(storeDown) || f.recent.isWidespread(w.cfg.MultiTenant, now)
	stats.SlowedSince = w.scheduler.UnknownThrottleSince(operation, now)
	if f.providerOutage.reported { // Brief outages are neither logged nor reported here.
		stats.ProviderErr = f.providerOutage.err
	}
	if w.isOperationFailingLocked(f, now) {
		stats.FailingSince = f.failingSince
	}
	return stats
}

func (w *Worker) deliveryStatsLocked(d *Delivery) Stats {
	stats := Stats{InFlight: 1}
	if w.scheduler.IsThrottled(&d.entry) { // Failures or its operation's limit delay it even if a slot is free.
		stats.Parked = 1
	}
	// runState is positive while the handler is running or its outcome is being recorded. Its value is the start time
	// in nanoseconds after ReceivedAt, plus one.
	if state := d.runState.Load(); state > 0 {
		stats.Running = 1
		stats.RunningSince = d.ReceivedAt.Add(time.Duration(state - 1))
	}
	if d.isHung() {
		stats.HungHandlers = 1
	}
	if d.entry.State() == sched.Hung { // The handler has been hung for GracePeriod, so its slot was released.
		stats.LeakedHandlers = 1
	}
	return stats
}

// receivingRecoveredLocked reports whether receiving has recovered from its last error, even if no message has arrived
// since.
func (w *Worker) receivingRecoveredLocked(lastResponse time.Time) bool {
	if w.caps.LastPoll != nil { // This source also reports empty polls.
		return lastResponse.After(w.receiveFailedAt)
	}
	// If the queue is empty, the only sign of recovery is a receive that blocks for a while without failing.
	const minWait = 30 * time.Second
	return w.polledAt.After(w.receiveFailedAt) && time.Since(w.polledAt) >= minWait
}

// The rest of this file detects stalls: conditions that only a restart can fix.

// MaxHungTime is how long a single call may ignore cancellation before an otherwise healthy worker is reported as
// stalled. Without a restart the call's operation would never finish, but a restart leaves its outcome unknown, so the
// limit is set well above the 15 minutes that Linux spends on TCP retries.
const MaxHungTime = 30 * time.Minute

// stallTimeout returns how long the worker may go without progress before it counts as stalled. The timeout is generous
// because retrying one message, or waiting for one hanging call, can take minutes even in a healthy worker.
func (w *Worker) stallTimeout() time.Duration {
	return max(5*time.Minute, w.cfg.StoreTimeout+time.Minute)
}

// detectStallLocked returns [Health].Stalled. sourceErr is the result of [queue.Capabilities].FatalErr.
func (w *Worker) detectStallLocked(h Health, sourceErr error) error {
	switch {
	case !h.PausedSince.IsZero(): // A restart would end the pause.
		return nil
	case !w.checkingSince.IsZero() && time.Since(w.checkingSince) >= w.stallTimeout():
		return fmt.Errorf("a store or source check ignored its timeout and has been hung for over %v", w.stallTimeout())
	case !w.health.Receiving || h.StoreErr != nil: // The worker is starting or stopping, or the store is down.
		return nil //nolint:nilerr // A restart does not bring the store back.
	case sourceErr != nil:
		return sourceErr
	}
	// Nothing can start while the gate is blocked (during a pause, for example), so exclude that time.
	progressAt := optionaltime.Latest(w.progressAt, w.gate.clearedAt)
	if err := w.detectDeliveryStallLocked(h, progressAt); err != nil {
		return err
	}
	// Silence means that the source is stuck only if it normally reports empty polls (LastPoll), there is no error to
	// explain the silence, and the worker has capacity and is allowed to receive.
	shouldPoll := w.caps.LastPoll != nil && h.ReceiveErr == nil && h.InFlight < w.cfg.Workers && !w.gate.isBlocked()
	silentFor := time.Since(optionaltime.Latest(progressAt, h.LastReceive, w.polledAt))
	if shouldPoll && silentFor >= w.stallTimeout() {
		return fmt.Errorf("the source has not reported a broker response or an error for %v",
			silentFor.Round(time.Second))
	}
	return nil
}

// detectDeliveryStallLocked returns an error if the messages in flight are stuck.
func (w *Worker) detectDeliveryStallLocked(h Health, progressAt time.Time) error {
	stalledFor := time.Since(optionaltime.Latest(progressAt, w.stallResetAt))
	if stalledFor >= w.stallTimeout() && w.expectsAnyProgressLocked() {
		return fmt.Errorf("no progress for %v: %d messages held, %d handlers running, "+
			"%d of them ignoring cancellation",
			stalledFor.Round(time.Second), h.InFlight, h.Running, h.HungHandlers)
	}
	if operation, ok := w.findHungOperationLocked(w.stallTimeout()); ok {
		return fmt.Errorf("all handlers for operation %q are still running "+
			"more than %v after their contexts were canceled", operation, w.stallTimeout())
	}
	for _, d := range w.inFlight {
		if d.entry.State() == sched.Hung && d.isHung() && time.Since(d.hungSince) >= MaxHungTime {
			return fmt.Errorf("a handler, GiveUp callback or outbox sender for operation %q is still running "+
				"more than %v after its context was canceled", d.Scope.Operation, MaxHungTime)
		}
	}
	return nil
}

// expectsAnyProgressLocked reports whether any message in flight should be making progress right now.
func (w *Worker) expectsAnyProgressLocked() bool {
	// With this many hung handlers, the worker starts nothing until one returns. That must count as a stall.
	if w.scheduler.CountInState(sched.Hung) >= w.cfg.Workers {
		return true
	}
	running, healthy := 0, false
	for _, d := range w.inFlight {
		if d.runState.Load() > 0 {
			running++
			healthy = healthy || !d.isHung()
		}
	}
	// If all slots are busy and at least one handler is healthy, messages may legitimately wait indefinitely.
	busy := healthy && running >= w.cfg.Workers
	return !busy && slices.ContainsFunc(w.inFlight, w.expectsProgressLocked)
}

// withStallDetection runs call, which is the startup check or a ping, and makes Health report a stall if it hangs. Such
// a hang could otherwise keep the worker from ever starting another message.
func (w *Worker) withStallDetection(call func()) {
	w.withLock(func() { w.checkingSince = time.Now() })
	defer w.withLock(func() { w.checkingSince = time.Time{} })
	call()
}

// findHungOperationLocked finds an operation whose slots are all taken by handlers that have been hung for atLeast or
// longer. Other operations may still be making progress, so no other check would notice that this one is stuck.
func (w *Worker) findHungOperationLocked(atLeast time.Duration) (operation string, ok bool) {
	hung := map[string]int{}
	for _, d := range w.inFlight {
		if d.entry.State() == sched.Hung && time.Since(d.hungSince) >= atLeast {
			operation = d.Scope.Operation
			hung[operation]++
			if hung[operation] == w.cfg.WorkersByOperation[operation] {
				return operation, true
			}
		}
	}
	return "", false
}

// expectsProgressLocked reports whether d should be making progress, meaning that it is not waiting for its handler, a
// retry delay or the end of an outage.
func (w *Worker) expectsProgressLocked(d *Delivery) bool {
	storeUp := !w.gate.isBlockedBy(storeDown)
	switch d.entry.State() {
	case sched.Blocked: // A delivery behind its lane's head should be nacked, unless it is allowed to keep waiting.
		return storeUp && !w.canWaitForHeadLocked(d)
	case sched.Ready: // It should start, unless failures or its operation's limit throttle it.
		return storeUp && !w.scheduler.IsThrottled(&d.entry)
	case sched.Running, sched.Hung: // The handler may run indefinitely, but other work, such as the claim, may not.
		return d.runState.Load() == 0
	case sched.Delayed: // The delivery is waiting for its retry delay to elapse.
		return false
	case sched.Settling: // The broker should respond to its ack, nack or dead letter.
	}
	return true
}
