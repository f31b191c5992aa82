package worker

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/flow"
	"github.com/claimonce/claimonce/internal/retry"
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
	// Operations has the work of each [flow.Class].Operation. One without messages and failures may be missing.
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
	FailingWidely                  bool
	SlowedSince                    time.Time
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
	w.RunningSince = retry.Earliest(w.RunningSince, more.RunningSince)
	w.FailingSince = retry.Earliest(w.FailingSince, more.FailingSince)
	w.FailingWidely = w.FailingWidely || more.FailingWidely
	w.SlowedSince = retry.Earliest(w.SlowedSince, more.SlowedSince)
	w.BlockedSince = retry.Earliest(w.BlockedSince, more.BlockedSince)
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
	health     Health                     // without the work, which snapshot counts
	ended      [queue.Abandoned + 1]int64 // deliveries by disposition
	progressAt time.Time                  // when a delivery last arrived, became due, finished or was settled
	askedAt    time.Time                  // when the last receive began
	failedAt   time.Time                  // when a receive last failed

	checkingSince time.Time // when the running check or ping began; zero if none runs
	// excusedAt is when the monitor last saw a good reason to stand still, such as a long handler. A stall counts from
	// then. Otherwise the worker would seem dead in the moment after that reason has ended, and be restarted.
	excusedAt time.Time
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
	h.Receiving = h.Receiving && !w.circuit.has(tooManyHung)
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
		h.count(operation, w.failingWorkLocked(operation, now))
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

func (w *Worker) failingWorkLocked(operation string, now time.Time) Work {
	t := w.operations[operation]
	work := Work{ExtendFailures: t.extendFailures, SettleFailures: t.settleFailures}
	work.FailingWidely = w.circuit.has(storeDown) || t.recent.widespread(w.cfg.SeveralTenants, now)
	work.SlowedSince = w.flow.SlowedSince(operation, now)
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
	if after := d.runState.Load(); after > 0 {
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
	const aWhile = 30 * time.Second
	return w.askedAt.After(w.failedAt) && time.Since(w.askedAt) >= aWhile
}

func latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// The rest of this file says when only a restart can help the worker.

// HungTooLong is how long one call may ignore its ended context while other work goes on. Its operation never ends
// without a restart, but a restart leaves its outcome unknown. So this outlasts Linux's 15 minutes of TCP retries.
const HungTooLong = 30 * time.Minute

// patience is long, because the retries of one message, or one hanging call, can take minutes in a healthy worker.
func (w *Worker) patience() time.Duration { return max(5*time.Minute, w.cfg.StoreTimeout+time.Minute) }

// stalledLocked returns [Health].Stalled. sourceStuck is the answer of [queue.Traits].Stuck.
func (w *Worker) stalledLocked(h Health, sourceStuck error) error {
	switch {
	case !h.PausedSince.IsZero(): // A restart would end the pause.
		return nil
	case !w.checkingSince.IsZero() && time.Since(w.checkingSince) >= w.patience():
		return fmt.Errorf("a check of the store or the source has ignored its context for over %v", w.patience())
	case !w.health.Receiving || h.StoreErr != nil:
		return nil //nolint:nilerr // A restart does not bring the store back.
	case sourceStuck != nil:
		return sourceStuck
	}
	progressAt := latest(w.progressAt, w.circuit.clearedAt)
	if err := w.stalledWorkLocked(h, progressAt); err != nil {
		return err
	}
	shouldPoll := w.traits.LastPoll != nil && h.ReceiveErr == nil && h.Held < w.cfg.Workers && !w.circuit.open()
	silent := time.Since(latest(progressAt, latest(h.LastReceive, w.askedAt)))
	if shouldPoll && silent >= w.patience() {
		return fmt.Errorf("the source has had neither an answer from the broker nor an error for %v",
			silent.Round(time.Second))
	}
	return nil
}

// stalledWorkLocked looks at the messages that the worker holds.
func (w *Worker) stalledWorkLocked(h Health, progressAt time.Time) error {
	if still := time.Since(latest(progressAt, w.excusedAt)); still >= w.patience() && w.shouldMoveLocked() {
		return fmt.Errorf("nothing has moved for %v: %d messages are held, %d handlers run, "+
			"and %d of these go on although they were told to end",
			still.Round(time.Second), h.Held, h.Running, h.HungHandlers)
	}
	if operation, ok := w.hungOperationLocked(w.patience()); ok {
		return fmt.Errorf("all handlers that the operation %q may have go on, "+
			"although they were told to end over %v ago", operation, w.patience())
	}
	for _, d := range w.held {
		if d.entry.State() == flow.Hung && d.hung() && time.Since(d.hungSince) >= HungTooLong {
			return fmt.Errorf("a handler, notice or sender of the operation %q goes on, "+
				"although it was told to end over %v ago", d.Class.Operation, HungTooLong)
		}
	}
	return nil
}

// shouldMoveLocked reports whether the held messages have no good reason to stand still.
func (w *Worker) shouldMoveLocked() bool {
	if w.flow.Count(flow.Hung) >= w.cfg.Workers {
		return true
	}
	running, healthy := 0, false
	for _, d := range w.held {
		if d.runState.Load() > 0 {
			running++
			healthy = healthy || !d.hung()
		}
	}
	// Messages may wait for the slot of a healthy handler as long as it takes.
	busy := healthy && running >= w.cfg.Workers
	return !busy && slices.ContainsFunc(w.held, w.expectsProgressLocked)
}

// checking runs the start's check or a ping. Nothing starts until it returns, so a call that hangs is a stall.
func (w *Worker) checking(call func()) {
	w.locked(func() { w.checkingSince = time.Now() })
	defer w.locked(func() { w.checkingSince = time.Time{} })
	call()
}

// hungOperationLocked finds an operation whose limit is filled by handlers that have been hung for a time.
// Other operations may still move, so nothing else would show that this one never starts again.
func (w *Worker) hungOperationLocked(atLeast time.Duration) (operation string, ok bool) {
	hung := map[string]int{}
	for _, d := range w.held {
		if d.entry.State() == flow.Hung && time.Since(d.hungSince) >= atLeast {
			operation = d.Class.Operation
			hung[operation]++
			if hung[operation] == w.cfg.WorkersOf[operation] {
				return operation, true
			}
		}
	}
	return "", false
}

// expectsProgressLocked reports whether a delivery waits for anything but its handler, its delay or an outage.
func (w *Worker) expectsProgressLocked(d *Delivery) bool {
	storeUp := !w.circuit.has(storeDown)
	switch d.entry.State() {
	case flow.Behind:
		return storeUp && !w.staysBehindLocked(d)
	case flow.Ready:
		return storeUp && !w.flow.HeldBack(&d.entry)
	case flow.Running, flow.Hung:
		return d.runState.Load() == 0
	case flow.Delayed:
		return false
	case flow.Settling:
	}
	return true
}
