package queue

import (
	"fmt"
	"slices"
	"time"
)

// Health is a snapshot of a worker, for readiness checks, liveness checks and metrics.
type Health struct {
	Receiving   bool      // true from a successful start to the stop
	PausedSince time.Time // zero if not paused
	LastReceive time.Time // the broker's last answer; without [Traits].LastPoll, its last answer with messages
	ReceiveErr  error     // why receiving fails now
	StoreErr    error     // why the store cannot be reached now
	// Stalled says why the worker has made no progress for [Config].StallAfter although it has work.
	// An empty queue, a slow handler, a pause and a known outage do not count.
	Stalled error

	Held         int       // messages received and not yet settled
	Running      int       // running handlers
	RunningSince time.Time // when the oldest of them started
	HungHandlers int       // running handlers whose contexts have ended

	// BlockedGroups counts the groups that wait for a nacked head, up to 10,000.
	// If another worker finishes the head, the group still counts here until ten minutes after the head was due.
	BlockedGroups int
	BlockedSince  time.Time // when the oldest of them began to wait

	// These count failed calls to the source since the start. Each costs at most a redelivery.
	ExtendFailures, SettleFailures int64
}

// Ready reports whether the worker can process messages. An empty queue or a pause does not change that.
func (h Health) Ready() bool {
	return h.Receiving && h.ReceiveErr == nil && h.StoreErr == nil && h.Stalled == nil
}

// Live is false if a restart could help. It stays true during outages of the broker or the store.
func (h Health) Live() bool { return h.Stalled == nil }

// Health returns the worker's current state. It makes no calls to the broker or the store.
func (w *Worker) Health() Health {
	h, _ := w.health()
	return h
}

// health also returns the delivery that has been running longest.
func (w *Worker) health() (h Health, oldest *Delivery) {
	pausedAt, resumedAt := w.activity.times()
	store, p := w.circuit.state(), &w.progress
	p.mu.Lock()
	defer p.mu.Unlock()
	h = p.health
	h.PausedSince, h.StoreErr, h.Running = pausedAt, store.err, len(p.running)
	h.BlockedGroups, h.BlockedSince = w.order.blocked(time.Now())
	for d, since := range p.running {
		if oldest == nil || since.Before(h.RunningSince) {
			oldest, h.RunningSince = d, since
		}
		if d.hung() {
			h.HungHandlers++
		}
	}
	if p.lastPoll != nil {
		h.LastReceive = latest(h.LastReceive, p.lastPoll())
	}
	if !pausedAt.IsZero() || p.receivingRecoveredLocked(h.LastReceive) {
		h.ReceiveErr = nil
	}
	if h.Receiving && pausedAt.IsZero() && h.StoreErr == nil {
		h.Stalled = w.stalledLocked(h, latest(p.movedAt, store.upSince, resumedAt))
	}
	return h, oldest
}

func (w *Worker) stalledLocked(h Health, movedAt time.Time) error {
	patience := max(w.cfg.StallAfter, w.cfg.StoreTimeout+time.Minute)
	// Messages may wait for a healthy handler as long as it takes: for its slot, or behind it in its lane.
	busy := h.Running > h.HungHandlers && (h.Running >= w.cfg.Workers || w.cfg.KeepWaiting)
	if still := time.Since(movedAt); still >= patience && h.Held > h.Running && !busy {
		return fmt.Errorf("nothing has moved for %v: %d messages are held, %d handlers run, "+
			"and %d of these go on although they were told to end",
			still.Round(time.Second), h.Held, h.Running, h.HungHandlers)
	}
	shouldPoll := w.progress.lastPoll != nil && h.ReceiveErr == nil && h.Held < w.cfg.Workers
	if silent := time.Since(latest(movedAt, h.LastReceive, w.progress.askedAt)); shouldPoll && silent >= patience {
		return fmt.Errorf("the source has had neither an answer from the broker nor an error for %v",
			silent.Round(time.Second))
	}
	return nil
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }
