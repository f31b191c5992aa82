package worker

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/internal/flow"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/queue"
)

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
