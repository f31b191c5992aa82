package worker

import (
	"fmt"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/flow"
	"github.com/claimonce/claimonce/queue"
)

// Health is the worker's part of consumer.Health, which explains the fields.
type Health struct {
	Receiving                      bool
	PausedSince                    time.Time
	LastReceive                    time.Time
	ReceiveErr                     error
	StoreErr                       error
	Stalled                        error
	Held                           int
	Running                        int
	RunningSince                   time.Time
	HungHandlers                   int
	LeftBehind                     int
	ProviderErr                    error
	FailingSince                   time.Time
	Parked                         int
	BlockedGroups                  int
	BlockedSince                   time.Time
	ExtendFailures, SettleFailures int64
}

// Health returns the worker's current state. It makes no calls to the broker or the store.
func (w *Worker) Health() Health {
	h, _ := w.snapshot()
	return h
}

// progress collects the facts from which [Health] is made.
type progress struct {
	health      Health
	ended       [queue.Abandoned + 1]int64 // deliveries by disposition
	movedAt     time.Time                  // when a delivery last arrived, became due, finished or was settled
	askedAt     time.Time                  // when the last receive began
	jobFailedAt time.Time                  // when a job last failed
	failedAt    time.Time                  // when a receive last failed
}

// snapshot also returns the delivery that has been running longest.
func (w *Worker) snapshot() (h Health, oldest *Delivery) {
	var lastPoll func() time.Time
	var polledAt time.Time
	if w.locked(func() { lastPoll = w.traits.LastPoll }); lastPoll != nil {
		polledAt = lastPoll()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	h = w.health
	h.Held, h.LastReceive = len(w.held), latest(h.LastReceive, polledAt)
	h.Receiving = h.Receiving && w.circuit.reasons&tooManyHung == 0
	h.BlockedGroups, h.BlockedSince = w.order.blocked(time.Now())
	if w.provider.announced {
		h.ProviderErr = w.provider.err
	}
	if w.store.announced {
		h.StoreErr = w.store.err
	}
	if !w.failingLocked(time.Now()) {
		h.FailingSince = time.Time{}
	}
	for _, d := range w.held {
		if w.flow.HeldBack(&d.entry) {
			h.Parked++
		}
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

// failingLocked forgets failures after a quiet time, because another worker may have finished their messages.
func (w *Worker) failingLocked(now time.Time) bool {
	return w.provider.err != nil || w.store.err != nil || now.Sub(w.jobFailedAt) < 15*time.Minute
}

func (w *Worker) failedLocked(now time.Time) {
	if w.health.FailingSince.IsZero() || !w.failingLocked(now) {
		w.health.FailingSince = now
	}
	w.jobFailedAt = now
}

// receivingRecoveredLocked reports whether receiving works again, although no message has come since it failed.
func (w *Worker) receivingRecoveredLocked(lastAnswer time.Time) bool {
	if w.traits.LastPoll != nil {
		return lastAnswer.After(w.failedAt)
	}
	// An empty queue gives no other sign of life than a receive that lasts a while without failing.
	return w.askedAt.After(w.failedAt) && time.Since(w.askedAt) >= 30*time.Second
}

func (w *Worker) stalledLocked(h Health, movedAt time.Time) error {
	// The retries of one message, or one hanging call, can take minutes in a healthy worker.
	patience := max(5*time.Minute, w.cfg.StoreTimeout+time.Minute)
	// Messages may wait for the slot of a healthy handler as long as it takes.
	busy := h.Running > h.HungHandlers && h.Running >= w.cfg.Workers
	waits := slices.ContainsFunc(w.held, w.shouldMoveLocked)
	if still := time.Since(movedAt); still >= patience && (waits && !busy || h.LeftBehind >= w.cfg.Workers) {
		return fmt.Errorf("nothing has moved for %v: %d messages are held, %d handlers run, "+
			"and %d of these go on although they were told to end",
			still.Round(time.Second), h.Held, h.Running, h.HungHandlers)
	}
	shouldPoll := w.traits.LastPoll != nil && h.ReceiveErr == nil && h.Held < w.cfg.Workers && w.circuit.reasons == 0
	if silent := time.Since(latest(movedAt, latest(h.LastReceive, w.askedAt))); shouldPoll && silent >= patience {
		return fmt.Errorf("the source has had neither an answer from the broker nor an error for %v",
			silent.Round(time.Second))
	}
	return nil
}

// shouldMoveLocked reports whether a delivery waits for anything but its handler, its delay or an outage.
func (w *Worker) shouldMoveLocked(d *Delivery) bool {
	storeUp := w.circuit.reasons&storeDown == 0
	switch d.entry.State() {
	case flow.Behind:
		return storeUp && !w.staysBehindLocked(d)
	case flow.Ready:
		return storeUp && !w.flow.HeldBack(&d.entry)
	case flow.Running, flow.Hung:
		return d.supervision.Load() == 0
	case flow.Delayed:
		return false
	case flow.Settling:
	}
	return true
}

func latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
