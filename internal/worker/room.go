package worker

import (
	"log/slog"
	"time"
)

// spareRoom is how many messages may wait beside the running ones. It is one batch of SQS.
const spareRoom = 10

// aside counts the held messages that take up no room, because new work must not wait for them.
// They are parked, or retries at a time when retries fail.
type aside struct{ messages, bytes int }

const maxAside, maxAsideBytes = 256, 32 << 20

func (a aside) full() bool { return a.messages >= maxAside || a.bytes >= maxAsideBytes }

func (w *Worker) setAsideLocked(d *Delivery) {
	if !d.aside && !w.aside.full() {
		d.aside = true
		w.aside.messages++
		w.aside.bytes += d.size
		w.roomChanged()
	}
}

// roomLocked returns how many messages the worker may receive now.
func (w *Worker) roomLocked() int {
	room := w.cfg.Workers + spareRoom + max(w.prefetch.messages, w.aside.messages+w.health.LeftBehind) - len(w.held)
	switch {
	case w.circuit.reasons == 0:
		return room
	case w.circuit.reasons == providerDown && w.schedule.fresh.first() == nil && !w.aside.full():
		return min(room, 1) // The held messages may all be poisoned, so the next probe needs a new one.
	}
	return 0
}

// awaitRoom waits until there is room for one message, and then briefly for half a batch.
// Brokers bill by the call, and a busy worker would otherwise make one call for each message.
// It returns when the worker stops, and the room may be gone again by the time the caller looks.
func (w *Worker) awaitRoom() {
	var briefly <-chan time.Time
	for {
		var room int
		if w.locked(func() { room = w.roomLocked() }); room >= spareRoom/2 {
			return
		}
		if room > 0 && briefly == nil {
			briefly = time.After(100 * time.Millisecond)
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

func (w *Worker) roomChanged() {
	select {
	case w.room <- struct{}{}:
	default:
	}
}

// holdLocked puts a new delivery under the monitor.
func (w *Worker) holdLocked(d *Delivery) {
	d.index, w.held = len(w.held), append(w.held, d)
	check := checkEvery
	if w.visibility > 0 {
		d.hiddenAt(d.Received)
		d.extendAt, check = d.Received.Add(w.extendEvery()), min(check, w.extendEvery())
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
	last := len(w.held) - 1
	w.held[d.index], w.held[last].index = w.held[last], d.index
	w.held[last], w.held = nil, w.held[:last]
	if d.aside {
		w.aside.messages--
		w.aside.bytes -= d.size
	}
	if last == 0 && w.provider.err != nil { // Nothing is left to probe with.
		w.endOutageLocked(0)
	}
	if d.end.err != nil {
		w.health.SettleFailures++
	}
	w.ended[d.end.Disposition]++
	w.movedAt = time.Now()
	w.prefetch.settled(d, w.movedAt, w.cfg.Workers)
	w.roomChanged()
	return w.movedAt
}
