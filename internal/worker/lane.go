package worker

import (
	"context"
	"errors"
	"time"

	"github.com/claimonce/claimonce/internal/away"
	"github.com/claimonce/claimonce/internal/flow"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/queue"
)

// laneWait is how long messages wait behind a head. After that, they go back, if they can spare a receive.
const laneWait = 10 * time.Second

// advanceLocked gives the lane its next head, if it has a delivery.
func (w *Worker) advanceLocked(l *lane, now time.Time) {
	head, wait, early := w.order.next(l, now)
	l.head = head
	l.since = now
	switch {
	case head == nil:
		l.endLingering()
	case early:
		head.skipped = true
		w.endLocked(head, settlement{Disposal: head.followerNack(wait)})
	default:
		w.leadLocked(head, now)
	}
}

// planAckLocked lets an ack on a shared queue linger, unless a message would have to wait for it. A copy of a key
// would. So would the next batch of a group, which the broker delivers only after the last ack of this one.
func (w *Worker) planAckLocked(d *Delivery, now time.Time) {
	grouped, alone := d.Message.Group != "", d.lane.alone()
	switch {
	case !grouped && alone:
		d.lingerUntil = w.stopped
	case grouped && !alone && d.skipping == nil && !d.redeliveredLocked():
		// Deliveries that are being nacked cannot become the head. After a redelivery, this ack will probably fail, so
		// it should neither share a call with the next delivery's ack nor be reported after it.
		w.leaveLaneLocked(d, now)
	}
}

// leaveLaneLocked lets a group go on before its head is acked. That keeps the order, because the head's outcome is
// recorded: if the ack fails, the record answers the redelivery, and no handler runs.
func (w *Worker) leaveLaneLocked(d *Delivery, now time.Time) {
	l := d.lane
	if l.lingerUntil == nil {
		ctx, cancel := context.WithCancel(w.stop) // endLingering cancels it.
		l.lingerUntil = ctx.Done()
		l.flushAcks = cancel
	}
	d.lingerUntil = l.lingerUntil
	d.leftLane = true
	w.flow.LeaveLane(&d.entry)
	w.order.done(l, d)
	w.advanceLocked(l, now)
}

// endLingering sends the remaining acks of an empty lane, because the broker holds its group back until it has them.
// Usually the lane's last ack has taken them along, but a nack does not.
func (l *lane) endLingering() {
	if l.lingerUntil != nil {
		l.flushAcks()
		l.lingerUntil = nil
	}
}

// settleHead settles the head of a lane as d.end says, and lets the lane go on if it has waited for that.
func (d *Delivery) settleHead() {
	if d.skipping != nil { // Only one goroutine at a time nacks a lane's deliveries, so they keep their order.
		<-d.skipping
	}
	guard.Finally(d.settle, d.afterSettle)
}

// afterSettle makes the rest of the lane follow a head that went back to the queue.
// A later message of a group must not overtake it, and a duplicate must not cut its back-off short.
func (d *Delivery) afterSettle(fault error) {
	w, l := d.w, d.lane
	defer w.unsettled.Done()
	w.mu.Lock()
	defer w.mu.Unlock()
	now := w.releaseLocked(d, fault)
	if d.leftLane {
		w.actLocked()
		return
	}
	if d.laneMayPass() || d.replacedLocked() {
		w.order.done(l, d)
	} else {
		wait := w.keepPositionLocked(d)
		if !d.skipped { // Behind a skipped head, order.next decides for each delivery whether it came too early.
			rest := w.takeBehindLocked(l)
			w.mu.Unlock() // The lane keeps its head meanwhile, so nothing that arrives can start.
			w.skip(rest, wait)
			w.mu.Lock()
			now = time.Now()
		}
	}
	w.advanceLocked(l, now)
	w.actLocked()
}

// laneMayPass reports whether a settled message has left its queue, so that later ones need not wait for it.
func (d *Delivery) laneMayPass() bool {
	s := &d.end
	if s.Disposition == queue.Acked || s.Disposition == queue.DeadLettered {
		return true
	}
	return s.moved && d.Message.Group != "" && !d.skipped
}

// replacedLocked reports whether the delivery was lost before it ran or was passed on, and its message has arrived
// again. A poll can bring a message back before its nack is answered.
// The newer delivery then becomes the head, so the lane has no reason to go back to the queue.
func (d *Delivery) replacedLocked() bool {
	lostUnstarted := d.end.Disposition == queue.Abandoned && !d.Started() && d.Lost() != nil
	return (lostUnstarted || d.passedOn) && d.redeliveredLocked()
}

// redeliveredLocked reports whether the lane holds another delivery of the same message.
func (d *Delivery) redeliveredLocked() bool { return len(d.lane.positions[d.lane.find(d)].here) > 1 }

// skipIfSlowLocked nacks the deliveries that have waited too long behind the head.
// An outage of the store does not count as waiting, because the nacks would use up their deliveries.
func (w *Worker) skipIfSlowLocked(d *Delivery, now time.Time) {
	l := d.lane
	since := latest(l.since, w.circuit.clearedAt)
	if w.circuit.has(storeDown) || w.oneBatch || l.skipping != nil || l.head.entry.State() == flow.Settling {
		return
	}
	if w.circuit.has(handBack) {
		head := &l.head.entry
		if head.State() == flow.Ready || head.State() == flow.Delayed {
			return // The head is about to be handed back, and takes its lane with it.
		}
		since = latest(since, head.Since()) // The hours of an outage do not show that this run is slow.
	}
	if !w.dueLocked(since.Add(laneWait), now) || w.staysBehindLocked(d) {
		return
	}
	rest := w.takeBehindLocked(l)
	done := make(chan struct{})
	l.skipping = done
	w.background.Go(func() {
		defer close(done)
		w.skip(rest, away.BehindSlowHead(now.Sub(since)))
		w.locked(func() {
			l.skipping = nil
			w.checkAtLocked(time.Now())
		})
	})
}

// staysBehindLocked reports whether a delivery may wait for the head of its lane as long as that takes.
func (w *Worker) staysBehindLocked(d *Delivery) bool {
	e := &d.entry
	switch {
	case w.circuit.has(handBack):
		return false
	case e.InWaitingRoom(): // It keeps nobody waiting, and nacks would use up its receives in an outage.
		return true
	case e.Queued() && d.Message.Group != "": // No other worker could run the rest of a group.
		return true
	}
	return !w.flow.CanSpareReceive(e)
}

// takeBehindLocked makes the caller the owner of the deliveries that wait behind a lane's head. It must skip them.
func (w *Worker) takeBehindLocked(l *lane) (rest []*Delivery) {
	for _, d := range l.deliveries() {
		if d.entry.State() == flow.Behind {
			w.flow.Settle(&d.entry, time.Now())
			d.skipped = true
			rest = append(rest, d)
		}
	}
	return rest
}

// skip nacks deliveries in order, without running them. None returns earlier than the one before it.
func (w *Worker) skip(deliveries []*Delivery, delay time.Duration) {
	for _, d := range deliveries {
		d.end.Disposal = d.followerNack(delay)
		fault := guard.Call(d.settle)
		w.locked(func() {
			w.releaseLocked(d, fault)
			delay = w.keepPositionLocked(d)
			w.roomChanged()
		})
		w.unsettled.Done()
	}
}

// followerNack is for a message that goes back because of an earlier one of its lane.
func (d *Delivery) followerNack(delay time.Duration) queue.Disposal {
	how := Nack(delay)
	how.KeepOrder = d.Message.Group != ""
	return how
}

// keepPositionLocked notes that a message went back to the queue, and returns how long it may stay away.
func (w *Worker) keepPositionLocked(d *Delivery) time.Duration {
	wait := d.returnsAfter()
	if d.stopping() { // The message will not return to this worker.
		w.order.done(d.lane, d)
	} else {
		w.order.wentBack(d.lane, d, !d.skipped && !d.passedOn, wait, time.Now())
	}
	return wait
}

// returnsAfter returns how long a message that was not acked stays away. The rest of its lane must stay away as long.
func (d *Delivery) returnsAfter() time.Duration {
	s := &d.end
	if d.Message.Group == "" || s.Disposition == queue.Nacked && s.err == nil {
		return s.Delay
	}
	// Without a nack, the message returns when its visibility timeout ends. For a lost message that has happened,
	// unless only our own clock says so: an extension whose answer was lost may still hide it.
	lost := d.Lost()
	unsure := s.Disposition == queue.Abandoned && errors.Is(lost, errVisibilityEnded)
	if !unsure && (lost != nil || errors.Is(s.err, queue.ErrNotHeld)) {
		return s.Delay
	}
	return max(s.Delay, d.w.visibility)
}
