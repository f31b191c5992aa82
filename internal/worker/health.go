package worker

import (
	"maps"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/flow"
	"github.com/claimonce/claimonce/queue"
)

// Health is the worker's part of consumer.Health, which explains the fields.
type Health struct {
	Receiving   bool
	PausedSince time.Time
	LastReceive time.Time
	ReceiveErr  error
	StoreErr    error
	Stalled     error

	Work // of all operations together
	// Operations has the work of each [flow.Class].Operation. One without messages and troubles may be missing.
	Operations map[string]Work
}

// Work is the worker's part of consumer.Work, which explains the fields.
type Work struct {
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

// add sums the counts, and keeps the earlier times and the first error.
func (w *Work) add(more Work) {
	w.Held += more.Held
	w.Running += more.Running
	w.HungHandlers += more.HungHandlers
	w.LeftBehind += more.LeftBehind
	w.Parked += more.Parked
	w.BlockedGroups += more.BlockedGroups
	w.ExtendFailures += more.ExtendFailures
	w.SettleFailures += more.SettleFailures
	w.RunningSince = Earliest(w.RunningSince, more.RunningSince)
	w.FailingSince = Earliest(w.FailingSince, more.FailingSince)
	w.BlockedSince = Earliest(w.BlockedSince, more.BlockedSince)
	if w.ProviderErr == nil {
		w.ProviderErr = more.ProviderErr
	}
}

// count adds some work to its operation and to the whole.
func (h *Health) count(operation string, more Work) {
	own := h.Operations[operation]
	own.add(more)
	h.Operations[operation] = own
	h.add(more)
}

// Health returns the worker's current state. It makes no calls to the broker or the store.
func (w *Worker) Health() Health {
	h, _ := w.snapshot()
	return h
}

// progress collects the facts from which [Health] is made.
type progress struct {
	health   Health                     // without the work, which snapshot counts
	ended    [queue.Abandoned + 1]int64 // deliveries by disposition
	movedAt  time.Time                  // when a delivery last arrived, became due, finished or was settled
	askedAt  time.Time                  // when the last receive began
	failedAt time.Time                  // when a receive last failed

	checkingSince time.Time // when the running check or ping began; zero if none runs
}

// snapshot also returns the delivery that has been running longest.
func (w *Worker) snapshot() (h Health, oldest *Delivery) {
	var traits queue.Traits
	w.locked(func() { traits = w.traits })
	var polledAt time.Time
	if traits.LastPoll != nil {
		polledAt = traits.LastPoll()
	}
	var sourceStuck error
	if traits.Stuck != nil {
		sourceStuck = traits.Stuck()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	h = w.health
	h.LastReceive = latest(h.LastReceive, polledAt)
	h.Receiving = h.Receiving && w.circuit.reasons&tooManyHung == 0
	if w.store.announced {
		h.StoreErr = w.store.err
	}
	oldest = w.countWorkLocked(&h, time.Now())
	if !h.PausedSince.IsZero() || w.receivingRecoveredLocked(h.LastReceive) {
		h.ReceiveErr = nil
	}
	h.Stalled = w.stalledLocked(h, sourceStuck)
	return h, oldest
}

// countWorkLocked fills in Work and Operations. It returns the delivery that has been running longest.
func (w *Worker) countWorkLocked(h *Health, now time.Time) (oldest *Delivery) {
	h.Operations = map[string]Work{}
	for _, operation := range slices.Sorted(maps.Keys(w.operations)) { // The order keeps ProviderErr steady.
		h.count(operation, w.troubledWorkLocked(w.operations[operation], now))
	}
	w.order.eachBlocked(now, func(operation string, since time.Time) {
		h.count(operation, Work{BlockedGroups: 1, BlockedSince: since})
	})
	for _, d := range w.held {
		work := w.heldWorkLocked(d)
		if work.Running > 0 && (oldest == nil || work.RunningSince.Before(h.RunningSince)) {
			oldest = d
		}
		h.count(d.Class.Operation, work)
	}
	return oldest
}

func (w *Worker) troubledWorkLocked(t *operationTroubles, now time.Time) Work {
	work := Work{ExtendFailures: t.extendFailures, SettleFailures: t.settleFailures}
	if t.provider.announced {
		work.ProviderErr = t.provider.err
	}
	if w.failingLocked(t, now) {
		work.FailingSince = t.failingSince
	}
	return work
}

func (w *Worker) heldWorkLocked(d *Delivery) Work {
	work := Work{Held: 1}
	if w.flow.HeldBack(&d.entry) {
		work.Parked = 1
	}
	if after := d.supervision.Load(); after > 0 {
		work.Running = 1
		work.RunningSince = d.Received.Add(time.Duration(after - 1))
	}
	if d.hung() {
		work.HungHandlers = 1
	}
	if d.entry.State() == flow.Hung {
		work.LeftBehind = 1
	}
	return work
}

// receivingRecoveredLocked reports whether receiving works again, although no message has come since it failed.
func (w *Worker) receivingRecoveredLocked(lastAnswer time.Time) bool {
	if w.traits.LastPoll != nil {
		return lastAnswer.After(w.failedAt)
	}
	// An empty queue gives no other sign of life than a receive that lasts a while without failing.
	return w.askedAt.After(w.failedAt) && time.Since(w.askedAt) >= 30*time.Second
}

func latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// Earliest returns the earlier of two times. A zero time means that there is none.
func Earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
