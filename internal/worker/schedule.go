package worker

import (
	"math/rand/v2"
	"time"

	"github.com/claimonce/claimonce/internal/away"
	"github.com/claimonce/claimonce/internal/flow"
	"github.com/claimonce/claimonce/queue"
)

// This file connects the worker to its [flow.Scheduler]. The scheduler decides, and the worker acts.

func (w *Worker) newScheduler(traits queue.Traits) *flow.Scheduler {
	return flow.New(flow.Config{
		Slots: w.cfg.Workers, SlotsOf: w.cfg.WorkersOf, MaxHalfDone: w.cfg.MaxHalfDone,
		// A batch has nothing more to receive, so it has no other class to look for.
		SeveralTenants: w.cfg.SeveralTenants && !w.finite, SeveralOperations: w.cfg.SeveralOperations && !w.finite,
		Shared: traits.Shared && !w.finite, MaxReceives: traits.MaxReceives,
		Seed: rand.Uint64(), //nolint:gosec // It spreads retries, and guards nothing.
	})
}

func deliveryOf(e *flow.Entry) *Delivery { return e.Owner.(*Delivery) } //nolint:forcetypeassert // set by holdLocked

// actLocked does what the scheduler wants. It must follow every event that the scheduler is told of.
func (w *Worker) actLocked() {
	for _, r := range w.flow.TakeReturns() {
		d := deliveryOf(r.Entry)
		if r.Why == flow.Overflow {
			w.endLocked(d, settlement{Disposal: d.overflowNack()})
		} else {
			d.passedOn = true
			w.endLocked(d, settlement{Disposal: Nack(0)})
		}
	}
	w.callLocked()
	if at := w.flow.WakeAt(); !at.IsZero() {
		w.checkAtLocked(at)
	}
	w.roomChanged()
	if afterEvent != nil {
		afterEvent(w)
	}
}

// afterEvent lets tests check the scheduler's invariants.
var afterEvent func(*Worker) //nolint:gochecknoglobals // Only a test sets it, before any worker exists.

// leadLocked lets the head of a lane wait for its turn.
func (w *Worker) leadLocked(d *Delivery, now time.Time) {
	if w.circuit.reasons == 0 || !w.dismissLocked(d) {
		w.flow.Lead(&d.entry, now)
	}
}

func (w *Worker) mayStartLocked() bool { return w.circuit.reasons == 0 && !isClosed(w.stopped) }

// dismissLocked ends a waiting head that cannot run here any more, and reports whether it did.
func (w *Worker) dismissLocked(d *Delivery) bool {
	switch lost := d.Lost(); {
	case lost != nil:
		w.endLocked(d, settlement{Disposal: queue.Disposal{Disposition: queue.Abandoned}, err: lost})
	case w.circuit.reasons&handBack != 0:
		w.endLocked(d, settlement{Disposal: d.HandBack()})
	default:
		return false
	}
	return true
}

// endLocked settles the head of a lane without asking its job.
func (w *Worker) endLocked(d *Delivery, s settlement) {
	w.movedAt = time.Now()
	w.flow.Settle(&d.entry, w.movedAt)
	d.end, d.skipping = s, d.lane.skipping
	w.background.Go(d.finish)
}

// HandBack returns the nack for a message that a stop or a pause has kept from running, or has interrupted.
func (d *Delivery) HandBack() queue.Disposal {
	w := d.w
	if !w.finite {
		return d.orderedNack(d.Receives().AfterHandBack())
	}
	// If the store has answered nothing during a whole batch, it seems to hang. Each invocation would cost a receive.
	if !w.storeAnswered.Load() && time.Since(w.startedAt) >= time.Second {
		return d.batchNack(0)
	}
	return Nack(0)
}

// overflowNack is for a message that has lost its seat in the waiting room.
func (d *Delivery) overflowNack() queue.Disposal {
	w, receives := d.w, d.Receives()
	if !w.traits.Shared && receives.Limit == 0 { // It waits in the source's memory, so coming back costs nothing.
		receives.Used = 1
	}
	return d.orderedNack(receives.InOutage())
}

// orderedNack is for a message that goes back through no fault of its own. It still waits for a Retry-After.
func (d *Delivery) orderedNack(delay time.Duration) queue.Disposal {
	how := Nack(max(delay, time.Until(d.retryAt)))
	how.KeepOrder = true
	return how
}

// batchNack is for an outage during a batch, which can hold nothing.
func (d *Delivery) batchNack(retryAfter time.Duration) queue.Disposal {
	receives := d.Receives()
	if receives.Limit == 0 { // The outage may have kept the source from reading its limit, so assume a small one.
		receives.Limit = 5
	}
	return Nack(max(retryAfter, receives.InOutage()))
}

// Receives returns how many deliveries the message has had, and how many its queue allows.
func (d *Delivery) Receives() away.Receives {
	return away.Receives{Used: d.Message.Receives, Limit: d.w.traits.MaxReceives}
}
