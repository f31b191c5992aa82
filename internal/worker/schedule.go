package worker

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/internal/away"
	"github.com/claimonce/claimonce/internal/flow"
	"github.com/claimonce/claimonce/internal/guard"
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

// A pool is the set of goroutines that run jobs. Each one runs a job, settles its message and takes the next.
// Only running a job takes one of the Workers slots, so a slow ack holds up no other message.
type pool struct {
	idle    int  // goroutines waiting for work
	calling bool // A goroutine is on its way to take work.
	closed  bool
	work    sync.Cond
	alive   sync.WaitGroup

	inHandlers atomic.Int32 // jobs that are in their handler now. The others claim or record.
}

// callLocked gets a goroutine if a job may be able to start. It calls only one, which calls the next in turn.
// So quick jobs run one after the other on the same goroutine, and wake nobody in vain.
func (w *Worker) callLocked() {
	p := &w.pool
	if p.calling || !w.mayStartLocked() || !w.flow.CanStart(time.Now()) {
		return
	}
	p.calling = true
	if p.idle > 0 {
		p.idle--
		p.work.Signal()
		return
	}
	p.alive.Add(1)
	go w.serve()
}

// serve is the life of one goroutine. If a handler ends it, callLocked starts another when there is work.
func (w *Worker) serve() {
	var current *Delivery // nil while idle, so that a settled message can be collected
	defer func() {
		if current == nil || current.supervision.Load() != detached { // Otherwise the drain no longer waits for it.
			w.pool.alive.Done()
		}
	}()
	for current = w.take(true); current != nil; current = w.take(false) {
		current.run() // It does not return if the delivery was detached.
		current = nil
	}
}

// take waits for a delivery and a slot. It returns nil when the pool is closed.
func (w *Worker) take(called bool) *Delivery {
	w.mu.Lock()
	defer w.mu.Unlock()
	for p := &w.pool; !p.closed; called = true {
		p.calling = p.calling && !called
		var next *flow.Entry
		if w.mayStartLocked() {
			next = w.flow.Start(time.Now())
		}
		w.actLocked()
		if next != nil {
			return deliveryOf(next)
		}
		p.idle++
		p.work.Wait()
	}
	return nil
}

// run runs the job and acts on its decision, even if the job panics or ends the goroutine.
func (d *Delivery) run() {
	guard.Finally(func() {
		if lost := d.Lost(); lost != nil {
			d.end.Disposition, d.end.err = queue.Abandoned, lost
		} else {
			d.end.Disposal = d.job.Run()
		}
	}, d.afterRun)
}

func (d *Delivery) afterRun(fault error) {
	if d.supervision.Load() == detached {
		return
	}
	if fault != nil {
		d.end.Disposal = queue.Disposal{Disposition: queue.Abandoned} // in case Recover fails too
		_ = guard.Call(func() { d.end.Disposal = d.job.Recover(fault) })
	}
	if d.w.freeSlot(d) {
		d.finish()
	}
}

// freeSlot reports whether the delivery is to be settled now. Otherwise its job will run again.
func (w *Worker) freeSlot(d *Delivery) (settle bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer w.actLocked()
	now, result := time.Now(), d.result()
	w.flow.Finish(&d.entry, result, now)
	w.noteTryLocked(d, result.Verdict, now)
	w.movedAt = now
	d.try = try{}
	if !d.hungSince.IsZero() {
		d.hungSince = time.Time{}
		w.countHungLocked()
	}
	if result.Keep {
		d.started.Store(false) // No lease protects the message any more.
		w.dismissLocked(d)
		return false
	}
	d.skipping, d.decidedAt = d.lane.skipping, now
	// The next message of a group, or a copy of the key, would wait for a lingering ack.
	d.lingers = w.traits.Shared && !w.finite && d.end.Disposition == queue.Acked &&
		d.Message.Group == "" && d.lane.alone()
	return true
}

// countHungLocked stops the worker while it has as many hung handlers as slots, because each may hold resources.
func (w *Worker) countHungLocked() {
	w.movedAt = time.Now()
	w.blockLocked(tooManyHung, w.flow.Count(flow.Hung) >= w.cfg.Workers)
}

func (w *Worker) closePool() {
	w.mu.Lock()
	w.pool.closed = true
	w.pool.work.Broadcast()
	w.mu.Unlock()
	w.pool.alive.Wait()
}
