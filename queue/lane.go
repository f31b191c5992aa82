package queue

import (
	"errors"
	"time"

	"github.com/claimonce/claimonce/internal/retry"
)

// laneWait is how long messages wait behind a running head. After that, other lanes need their room.
const laneWait = 10 * time.Second

// runLane runs the lane's deliveries until it is empty. If the head goes back to the queue, the others follow in order.
// A later message of a group must not overtake it, and a duplicate must not cut its back-off short.
func (w *Worker) runLane(l *lane) {
	defer w.lanes.Done()
	for {
		head, wait, early := w.order.next(l, time.Now())
		if head == nil {
			return
		}
		if early {
			w.skip(l, []*Delivery{head}, wait)
			continue
		}
		s := head.settle(w.runHead(l, head))
		if s.Disposition == Acked || s.Disposition == DeadLettered || s.moved && head.Message.Group != "" {
			w.order.done(l, head)
			continue
		}
		wait = head.returnsAfter(s)
		w.keepPlace(l, head, wait)
		w.skip(l, w.order.behind(l, head), wait)
	}
}

// runHead runs the head's job in the pool. Meanwhile it skips the deliveries that have waited too long behind it.
// Only the lane's goroutine settles deliveries, so they are settled in order.
func (w *Worker) runHead(l *lane, head *Delivery) settlement {
	var s settlement
	done, started := make(chan struct{}), time.Now()
	w.pool.run(func() {
		defer close(done)
		head.runJob(&s)
	})
	var due <-chan time.Time // Most heads have nothing behind them and need no timer.
	for {
		select {
		case <-done:
			return s
		case <-due:
			due = time.After(laneWait)
		case <-l.joined:
			if due == nil {
				due = time.After(laneWait - time.Since(started)%laneWait)
			}
		}
		// An outage of the store does not count as waiting: nacks would use up the messages' receive counts.
		store := w.circuit.state()
		if ran := time.Since(latest(started, store.upSince)); ran >= laneWait && !store.down && !w.cfg.KeepWaiting {
			w.skip(l, w.order.behind(l, head), retry.Spread(min(ran, time.Hour)))
		}
	}
}

// skip nacks deliveries in order, without running them. None returns earlier than the one before it.
func (w *Worker) skip(l *lane, deliveries []*Delivery, delay time.Duration) {
	for _, d := range deliveries {
		d.skipped = true
		s := d.settle(settlement{Disposal: Nack(delay)})
		delay = max(delay, d.returnsAfter(s))
		w.keepPlace(l, d, delay)
	}
}

func (w *Worker) keepPlace(l *lane, d *Delivery, wait time.Duration) {
	if d.Stopping() { // The message will not return to this worker.
		w.order.done(l, d)
		return
	}
	w.order.back(l, d, !d.skipped, wait, time.Now())
}

// returnsAfter says how long a message that went back may stay away.
func (d *Delivery) returnsAfter(s settlement) time.Duration {
	if d.Message.Group == "" || s.Disposition == Nacked && s.err == nil {
		return s.Delay
	}
	// Without a nack, the message returns when its visibility timeout ends. For a lost message that has happened,
	// unless only our own clock says so: an extension whose answer was lost may still hide it.
	lost := d.Lost()
	unsure := s.Disposition == Abandoned && errors.Is(lost, errVisibilityEnded)
	if !unsure && (lost != nil || errors.Is(s.err, ErrNotHeld)) {
		return s.Delay
	}
	return max(s.Delay, d.w.visibility)
}
