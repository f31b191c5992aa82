package queue

import (
	"context"
	"errors"
	"time"

	"github.com/claimonce/claimonce/internal/retry"
)

// receiveBatch is the most that one receive asks for, and how many messages may wait beside the running ones.
const receiveBatch = 10

func brokerBackoff() retry.Backoff {
	return retry.Backoff{Base: 200 * time.Millisecond, Top: 30 * time.Second}
}

// receive asks the source for messages until ctx ends, whatever the broker answers.
func (w *Worker) receive(ctx context.Context) {
	defer w.progress.update(func(h *Health) { h.Receiving = false })
	backoff := brokerBackoff()
	for await(ctx, w.circuit.whenUp()) && w.activity.awaitResume(ctx) {
		n, err := w.receiveOnce(w.activity.context())
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			wait := backoff.Next()
			w.progress.receiveFailed(err)
			w.log.ErrorContext(ctx, "receiving failed; trying again",
				"err", err, "in", wait, "needs_a_person", errors.Is(err, ErrSetup))
			retry.Sleep(ctx, wait)
		case n > 0:
			backoff.Reset()
			w.progress.update(func(h *Health) { h.LastReceive, h.ReceiveErr = time.Now(), nil })
		}
	}
}

// receiveOnce returns how many messages it got. It returns 0 and no error if a pause, stop or outage interrupts it.
func (w *Worker) receiveOnce(active context.Context) (int, error) {
	room := w.takeRoom(active)
	if active.Err() != nil {
		w.giveRoom(room)
		return 0, nil //nolint:nilerr // An interruption is not a failure.
	}
	w.progress.asking()
	backsBefore := w.order.backsSoFar()
	// A long poll during an outage of the store would hide messages that nobody can run.
	polling, cancel := w.circuit.whileUp(active)
	msgs, err := w.source.receive(polling, room)
	interrupted := err != nil && polling.Err() != nil
	cancel()
	w.giveRoom(room - len(msgs))
	w.accept(msgs, backsBefore)
	if interrupted {
		return 0, nil
	}
	return len(msgs), err
}

// accept puts all messages into their lanes before it starts any lane.
// Otherwise a head could fail and leave before the next message of its group joins, and that one would overtake it.
func (w *Worker) accept(msgs []*Message, backsBefore uint64) {
	idle := make([]*lane, 0, len(msgs))
	for _, m := range msgs {
		d := &Delivery{Message: m, Received: time.Now(), w: w, backsBefore: backsBefore, lost: make(chan struct{})}
		d.job = w.processor.Accept(d)
		d.startHeartbeat()
		w.progress.accepted()
		if l := w.order.join(d); l != nil {
			idle = append(idle, l)
		}
	}
	w.lanes.Add(len(idle))
	for _, l := range idle {
		go w.runLane(l)
	}
}

// takeRoom waits until there is room for one message, and then briefly for half a batch.
// Brokers bill by the call, and a busy worker would otherwise make one call for each message.
func (w *Worker) takeRoom(ctx context.Context) int {
	n := w.takeFreeRoom(receiveBatch)
	var briefly <-chan time.Time
	for n < receiveBatch/2 {
		if n > 0 && briefly == nil {
			briefly = time.After(100 * time.Millisecond)
		}
		select {
		case w.room <- struct{}{}:
			n++
		case <-briefly:
			return n
		case <-ctx.Done():
			return n
		}
	}
	return n + w.takeFreeRoom(receiveBatch-n)
}

func (w *Worker) takeFreeRoom(limit int) int {
	for i := range limit {
		select {
		case w.room <- struct{}{}:
		default:
			return i
		}
	}
	return limit
}

// giveRoom never blocks, even if a source has returned more messages than it was asked for.
func (w *Worker) giveRoom(n int) {
	for range n {
		select {
		case <-w.room:
		default:
		}
	}
}

// await waits until c is closed. It returns false if ctx has ended.
func await(ctx context.Context, c <-chan struct{}) bool {
	select {
	case <-c:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
