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
	// LeftBehind counts the hung handlers whose slots went to other messages.
	// When it reaches Workers, Receiving turns false, and Stalled follows after StallAfter.
	LeftBehind int

	// ProviderErr is the last handler's error while the worker waits for the provider. It may quote the payload.
	// The worker stays ready meanwhile, so that a fix can be deployed.
	ProviderErr       error
	ProviderDownSince time.Time
	Parked            int // held messages that wait for the provider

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
	h, _ := w.snapshot()
	return h
}

// progress collects the facts from which [Health] is made.
type progress struct {
	health   Health
	ended    [Abandoned + 1]int64 // deliveries by disposition
	lastPoll func() time.Time     // may be nil
	movedAt  time.Time            // when a delivery last arrived, became due, finished or was settled
	askedAt  time.Time            // when the last receive began
	failedAt time.Time            // when a receive last failed
}

// snapshot also returns the delivery that has been running longest.
func (w *Worker) snapshot() (h Health, oldest *Delivery) {
	var lastPoll func() time.Time
	var polledAt time.Time
	if w.locked(func() { lastPoll = w.lastPoll }); lastPoll != nil {
		polledAt = lastPoll()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	h = w.health
	h.Held, h.Parked, h.LastReceive = len(w.held), len(w.provider.parked), latest(h.LastReceive, polledAt)
	h.Receiving = h.Receiving && w.circuit.reasons&tooManyHung == 0
	h.BlockedGroups, h.BlockedSince = w.order.blocked(time.Now())
	if p := &w.provider; p.announced {
		h.ProviderErr, h.ProviderDownSince = p.err, p.since
	}
	for _, d := range w.held {
		if after := d.supervision.Load(); after > 0 {
			h.Running++
			if since := d.Received.Add(time.Duration(after - 1)); oldest == nil || since.Before(h.RunningSince) {
				oldest, h.RunningSince = d, since
			}
		}
		if d.hung() {
			h.HungHandlers++
		}
	}
	if !h.PausedSince.IsZero() || w.receivingRecoveredLocked(h.LastReceive) {
		h.ReceiveErr = nil
	}
	if w.health.Receiving && h.PausedSince.IsZero() && h.StoreErr == nil {
		h.Stalled = w.stalledLocked(h, latest(w.movedAt, w.circuit.clearedAt))
	}
	return h, oldest
}

// receivingRecoveredLocked reports whether receiving works again, although no message has come since it failed.
func (w *Worker) receivingRecoveredLocked(lastAnswer time.Time) bool {
	if w.lastPoll != nil {
		return lastAnswer.After(w.failedAt)
	}
	// An empty queue gives no other sign of life than a receive that lasts a while without failing.
	return w.askedAt.After(w.failedAt) && time.Since(w.askedAt) >= 30*time.Second
}

func (w *Worker) stalledLocked(h Health, movedAt time.Time) error {
	patience := max(w.cfg.StallAfter, w.cfg.StoreTimeout+time.Minute)
	// Messages may wait for the slot of a healthy handler as long as it takes.
	busy := h.Running > h.HungHandlers && h.Running >= w.cfg.Workers
	waits := slices.ContainsFunc(w.held, w.shouldMoveLocked)
	if still := time.Since(movedAt); still >= patience && (waits && !busy || h.LeftBehind >= w.cfg.Workers) {
		return fmt.Errorf("nothing has moved for %v: %d messages are held, %d handlers run, "+
			"and %d of these go on although they were told to end",
			still.Round(time.Second), h.Held, h.Running, h.HungHandlers)
	}
	shouldPoll := w.lastPoll != nil && h.ReceiveErr == nil && h.Held < w.cfg.Workers && w.circuit.reasons == 0
	if silent := time.Since(latest(movedAt, latest(h.LastReceive, w.askedAt))); shouldPoll && silent >= patience {
		return fmt.Errorf("the source has had neither an answer from the broker nor an error for %v",
			silent.Round(time.Second))
	}
	return nil
}

// shouldMoveLocked reports whether a delivery waits for anything but its handler, its delay or the provider.
func (w *Worker) shouldMoveLocked(d *Delivery) bool {
	if d.state == ready || d.state == behind && !d.aside {
		return w.circuit.reasons&providerDown == 0
	}
	return d.state == settling || d.state == running && d.supervision.Load() == 0
}

func latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
