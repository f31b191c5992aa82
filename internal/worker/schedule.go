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

// This file connects the worker to its [flow.Scheduler], and has the pool that runs the jobs.
// The scheduler decides, and the worker acts.

func (w *Worker) newScheduler(traits queue.Traits) *flow.Scheduler {
	return flow.New(flow.Config{
		Slots:       w.cfg.Workers,
		SlotsOf:     w.cfg.WorkersOf,
		MaxHalfDone: w.cfg.MaxHalfDone,
		// A batch has nothing more to receive, so it has no other class to look for, and nothing to prefetch.
		SeveralTenants:    w.cfg.SeveralTenants && !w.oneBatch,
		SeveralOperations: w.cfg.SeveralOperations && !w.oneBatch,
		Shared:            traits.Shared && !w.oneBatch,
		MaxReceives:       traits.MaxReceives,
		Seed:              rand.Uint64(), //nolint:gosec // It spreads retries, and guards nothing.
	})
}

func deliveryOf(e *flow.Entry) *Delivery { return e.Owner.(*Delivery) } //nolint:forcetypeassert // set by holdLocked

// actLocked does what the scheduler wants after an event: it nacks what was given back, starts what can start, sets the
// timer, and lets the receiver look for room.
func (w *Worker) actLocked() {
	for _, r := range w.flow.TakeReturns() {
		d := deliveryOf(r.Entry)
		if r.Why == flow.HoldExpired {
			w.expectedBack[d.Class] = time.Now().Add(redeliveryGrace)
		}
		if r.Why == flow.Overflow {
			w.endLocked(d, settlement{Disposal: d.overflowNack()})
		} else {
			d.passedOn = true
			w.endLocked(d, settlement{Disposal: Nack(0)})
		}
	}
	w.wakePoolLocked()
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

// leadLocked lets the head of a lane wait for its turn, unless the worker has a reason to hand it back.
func (w *Worker) leadLocked(d *Delivery, now time.Time) {
	if w.circuit.open() && w.dismissLocked(d) {
		return
	}
	w.flow.Lead(&d.entry, now)
}

func (w *Worker) mayStartLocked() bool { return !w.circuit.open() && !isClosed(w.stopped) }

// dismissLocked ends a waiting head that cannot run here any more, and reports whether it did.
func (w *Worker) dismissLocked(d *Delivery) bool {
	switch lost := d.Lost(); {
	case lost != nil:
		w.endLocked(d, settlement{Disposal: queue.Disposal{Disposition: queue.Abandoned}, err: lost})
	case w.circuit.has(handBack):
		w.endLocked(d, settlement{Disposal: d.HandBack()})
	default:
		return false
	}
	return true
}

// endLocked settles the head of a lane without asking its job. A new goroutine makes the call to the source.
func (w *Worker) endLocked(d *Delivery, s settlement) {
	w.progressAt = time.Now()
	w.flow.Settle(&d.entry, w.progressAt)
	d.end = s
	d.skipping = d.lane.skipping
	w.background.Go(d.settleHead)
}

// HandBack returns the nack for a message that a stop or a pause has kept from running, or has interrupted.
func (d *Delivery) HandBack() queue.Disposal {
	w := d.w
	if !w.oneBatch {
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
		const smallLimit = 5
		receives.Limit = smallLimit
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
	idle   int  // goroutines waiting for work
	waking bool // A goroutine is on its way to awaitDelivery.
	closed bool
	work   sync.Cond      // on Worker.mu; idle goroutines wait for it
	alive  sync.WaitGroup // counts the goroutines, but for those that the drain has left behind

	inHandlers atomic.Int32 // jobs that are in their handler now. The others claim or record.
}

// wakePoolLocked wakes or starts a goroutine if a job can start. It wakes only one, which wakes the next in turn.
// So quick jobs run one after the other on the same goroutine, and wake nobody in vain.
func (w *Worker) wakePoolLocked() {
	p := &w.pool
	if p.waking || !w.mayStartLocked() || !w.flow.CanStart(time.Now()) {
		return
	}
	p.waking = true
	if p.idle > 0 {
		p.idle--
		p.work.Signal()
		return
	}
	p.alive.Add(1)
	go w.serve()
}

// serve is the life of one goroutine. If a handler ends it, wakePoolLocked starts another when there is work.
func (w *Worker) serve() {
	var current *Delivery // nil while idle, so that a settled message can be collected
	defer func() {
		if current == nil || current.runState.Load() != detached { // Otherwise the drain no longer waits for it.
			w.pool.alive.Done()
		}
	}()
	for current = w.awaitDelivery(true); current != nil; current = w.awaitDelivery(false) {
		current.run() // It does not return if the delivery was detached.
		current = nil
	}
}

// awaitDelivery waits for a delivery and a slot. It returns nil when the pool is closed.
// woken says that wakePoolLocked has sent this goroutine. Otherwise it comes from its last job.
func (w *Worker) awaitDelivery(woken bool) *Delivery {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := &w.pool
	for !p.closed {
		if woken {
			p.waking = false
		}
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
		woken = true
	}
	return nil
}

// run runs the job and acts on its decision, even if the job panics or ends the goroutine.
func (d *Delivery) run() {
	guard.Finally(func() {
		if lost := d.Lost(); lost != nil {
			d.end.Disposition = queue.Abandoned
			d.end.err = lost
		} else {
			d.end.Disposal = d.job.Run()
		}
	}, d.afterRun)
}

// afterRun frees the slot, and then settles the delivery. fault says that the job has panicked or ended its goroutine.
func (d *Delivery) afterRun(fault error) {
	if d.runState.Load() == detached {
		return
	}
	if fault != nil {
		d.end.Disposal = queue.Disposal{Disposition: queue.Abandoned} // in case Recover fails too
		_ = guard.Call(func() { d.end.Disposal = d.job.Recover(fault) })
	}
	if d.w.freeSlot(d) {
		d.settleHead()
	}
}

// freeSlot tells the scheduler how a run has ended, and reports whether the delivery is to be settled now.
// Otherwise the caller no longer owns the delivery: its job will run again, or dismissLocked has ended it.
func (w *Worker) freeSlot(d *Delivery) (settle bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer w.actLocked()
	now := time.Now()
	result := d.result()
	w.flow.Finish(&d.entry, result, now)
	w.noteRunLocked(d, result.Verdict, now)
	w.progressAt = now
	d.report = runReport{}
	if !d.hungSince.IsZero() {
		d.hungSince = time.Time{}
		w.countHungLocked()
	}
	if result.Keep {
		d.started.Store(false) // No lease protects the message any more.
		w.dismissLocked(d)
		return false
	}
	d.skipping = d.lane.skipping
	d.decidedAt = now
	if w.traits.Shared && !w.oneBatch && d.end.Disposition == queue.Acked {
		w.planAckLocked(d, now)
	}
	return true
}

// countHungLocked stops the worker while it has as many hung handlers as slots, because each may hold resources.
func (w *Worker) countHungLocked() {
	w.progressAt = time.Now()
	w.blockLocked(tooManyHung, w.flow.Count(flow.Hung) >= w.cfg.Workers)
}

func (w *Worker) closePool() {
	w.mu.Lock()
	w.pool.closed = true
	w.pool.work.Broadcast()
	w.mu.Unlock()
	w.pool.alive.Wait()
}
