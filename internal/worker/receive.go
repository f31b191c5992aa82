package worker

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/flow"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/queue"
)

func brokerBackoff() retry.Backoff {
	return retry.Backoff{Base: 200 * time.Millisecond, Top: 30 * time.Second}
}

// receive asks the source for messages until ctx ends, whatever the broker answers.
func (w *Worker) receive(ctx context.Context) {
	defer w.locked(func() { w.health.Receiving = false })
	backoff := brokerBackoff()
	for w.awaitRoom(); ctx.Err() == nil; w.awaitRoom() {
		receiving, room, returnsBefore := w.beginReceive(w.fetching())
		if room <= 0 {
			continue
		}
		msgs, err := w.source.receive(receiving, room)
		interrupted := receiving.Err() != nil || ctx.Err() != nil
		w.accept(msgs, returnsBefore)
		switch {
		case err == nil:
			backoff.Reset()
		case !interrupted:
			wait := backoff.Next()
			w.receiveFailed(err)
			w.log.ErrorContext(ctx, "receiving failed; trying again",
				"err", err, "in", wait, "needs_a_person", errors.Is(err, queue.ErrSetup))
			retry.Sleep(ctx, wait)
		}
	}
}

// beginReceive returns the context and the size of the next receive. It also returns how many messages have gone back
// so far, because the source's answer may not reflect later nacks: see order.next.
func (w *Worker) beginReceive(fetching int) (ctx context.Context, room int, returnsBefore uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := &w.circuit
	if room = w.roomLocked(fetching); room > 0 {
		w.askedAt = time.Now()
		if c.receiving == nil || c.receiving.Err() != nil {
			c.receiving, c.interrupt = context.WithCancel(w.work)
		}
	}
	return c.receiving, room, w.order.returns
}

// fetching returns how many messages the source is already fetching in the background.
func (w *Worker) fetching() (n int) {
	if ask := w.traits.Fetching; ask != nil {
		_ = guard.Call(func() { n = ask() })
	}
	return n
}

func (w *Worker) receiveFailed(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.health.ReceiveErr = err
	w.failedAt = time.Now()
}

// accept puts all messages into their lanes before it starts any lane.
// Otherwise a head could fail and leave before the next message of its group joins, and that one would overtake it.
func (w *Worker) accept(msgs []*queue.Message, returnsBefore uint64) {
	if len(msgs) == 0 {
		return
	}
	now := time.Now()
	batch := make([]*Delivery, len(msgs))
	for i, m := range msgs {
		batch[i] = &Delivery{Message: m, Received: now, w: w, returnsBefore: returnsBefore}
		batch[i].job = w.processor.Accept(batch[i])
	}
	w.unsettled.Add(len(batch))
	w.mu.Lock()
	defer w.mu.Unlock()
	w.progressAt = now
	w.health.LastReceive = now
	w.health.ReceiveErr = nil
	for _, d := range batch {
		d.lane = w.order.join(d)
		w.holdLocked(d)
	}
	for _, d := range batch {
		switch l := d.lane; {
		case l.head == nil:
			w.advanceLocked(l, now)
		case d != l.head && d.entry.State() == flow.Behind:
			w.flow.Follow(&d.entry, &l.head.entry, now)
			w.checkAtLocked(l.since.Add(laneWait))
		}
	}
	w.actLocked()
}

// roomLocked returns how many messages the worker may receive now. The source is already fetching some for the room
// that the worker had before. It would have to hand them back, even those with no receive to spare.
func (w *Worker) roomLocked(fetching int) int {
	if w.circuit.open() {
		return 0
	}
	return max(w.flow.Room(time.Now()), fetching)
}

// awaitRoom waits until there is room for one message, and then briefly for half a batch.
// Brokers bill by the call, and a busy worker would otherwise make one call for each message.
// It returns when the worker stops, and the room may be gone again by the time the caller looks.
func (w *Worker) awaitRoom() {
	var briefly <-chan time.Time
	for {
		room, fetching := 0, w.fetching()
		w.locked(func() { room = w.roomLocked(fetching) })
		if room >= min(flow.Batch/2, w.cfg.Workers) {
			return
		}
		if room > 0 && briefly == nil {
			briefly = time.After(flow.Tick)
		}
		select {
		case <-w.room:
		case <-briefly:
			return
		case <-w.stopped:
			return
		}
	}
}

// roomChanged makes awaitRoom look again. It never blocks.
func (w *Worker) roomChanged() {
	select {
	case w.room <- struct{}{}:
	default:
	}
}

func sizeOf(m *queue.Message) int {
	size := len(m.Body) + len(m.RecordKey)
	for _, a := range m.Attributes {
		size += len(a.Name) + len(a.Value)
	}
	return size
}

// holdLocked puts a new delivery under the scheduler and the monitor.
func (w *Worker) holdLocked(d *Delivery) {
	d.index = len(w.held)
	w.held = append(w.held, d)
	d.entry = flow.Entry{Class: d.Class, Size: sizeOf(d.Message), Receives: d.Message.Receives, Owner: d}
	w.flow.Add(&d.entry, &d.lane.members, d.Received)
	check := checkEvery
	if w.visibility > 0 {
		d.hiddenAt(d.Received)
		d.extendAt = d.Received.Add(w.extendEvery())
		check = min(check, w.extendEvery())
	}
	if w.monitor.unwatched(d.Message.Revoked) || w.monitor.unwatched(d.Message.HandedOver) {
		check = watchAfter
	}
	w.checkAtLocked(d.Received.Add(check))
}

// releaseLocked forgets a settled delivery, and returns the time. fault is a panic during the settling, or nil.
func (w *Worker) releaseLocked(d *Delivery, fault error) time.Time {
	if fault != nil {
		w.logLater(slog.LevelError, "the Observe callback failed, or the logger did", "err", fault)
	}
	d.stopExtendingLocked()
	last := len(w.held) - 1 // The last delivery fills the hole.
	w.held[last].index = d.index
	w.held[d.index] = w.held[last]
	w.held[last] = nil
	w.held = w.held[:last]
	w.flow.Remove(&d.entry)
	w.endEmptyOutagesLocked(d.Class)
	if d.end.err != nil {
		w.failuresOfLocked(d).settleFailures++
	}
	w.ended[d.end.Disposition]++
	w.progressAt = time.Now()
	return w.progressAt
}

// safeSource turns a source's panic into an error. Otherwise it would end the process with all running handlers.
type safeSource struct{ inner queue.Source }

func (s safeSource) receive(ctx context.Context, limit int) (msgs []*queue.Message, err error) {
	defer guard.Recover(&err, "the source")
	msgs, err = s.inner.Receive(ctx, limit)
	if slices.Contains(msgs, nil) {
		msgs = slices.DeleteFunc(msgs, func(m *queue.Message) bool { return m == nil })
		err = errors.Join(err, errors.New("the source handed out a message that is nil"))
	}
	if err == nil && len(msgs) == 0 { // Without an error there would be no back-off, and the worker would spin.
		err = errors.New("the source returned no message and no error")
	}
	return msgs, err
}

func (s safeSource) settle(ctx context.Context, m *queue.Message, how queue.Disposal) (moved bool, err error) {
	defer guard.Recover(&err, "the source")
	return s.inner.Settle(ctx, m, how)
}

func (s safeSource) extend(ctx context.Context, m *queue.Message) (err error) {
	defer guard.Recover(&err, "the source")
	return s.inner.Extend(ctx, m)
}

func (s safeSource) close(ctx context.Context) (err error) {
	defer guard.Recover(&err, "the source")
	return s.inner.Close(ctx)
}
