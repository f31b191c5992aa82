package worker

import (
	"fmt"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/flow"
)

// This file says when only a restart can help the worker.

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
	movedAt := latest(w.movedAt, w.circuit.clearedAt)
	if err := w.stalledWorkLocked(h, movedAt); err != nil {
		return err
	}
	shouldPoll := w.traits.LastPoll != nil && h.ReceiveErr == nil && h.Held < w.cfg.Workers && w.circuit.reasons == 0
	silent := time.Since(latest(movedAt, latest(h.LastReceive, w.askedAt)))
	if shouldPoll && silent >= w.patience() {
		return fmt.Errorf("the source has had neither an answer from the broker nor an error for %v",
			silent.Round(time.Second))
	}
	return nil
}

// stalledWorkLocked looks at the messages that the worker holds.
func (w *Worker) stalledWorkLocked(h Health, movedAt time.Time) error {
	// Messages may wait for the slot of a healthy handler as long as it takes.
	busy := h.Running > h.HungHandlers && h.Running >= w.cfg.Workers
	waits := slices.ContainsFunc(w.held, w.shouldMoveLocked)
	if still := time.Since(movedAt); still >= w.patience() && (waits && !busy || h.LeftBehind >= w.cfg.Workers) {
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
