package adaptertest

import (
	"context"
	"errors"
	"slices"
	"time"
)

func closing() []promise {
	return []promise{
		{
			"close loses nothing",
			"after Close, other workers get the held messages at once, but not the acked ones",
			closeLosesNothing,
		},
		{"close leaves others", "close takes nothing from other workers", closeLeavesOthers},
		{"close twice", "a second close does no harm", closeTwice},
		{"closed", "Receive on a closed source returns an error", receiveAfterClose},
	}
}

func closeLosesNothing(t *probe) {
	w := t.worker()
	sent := t.send("first", "second", "third")
	msgs := w.take(3)
	w.ack(msgs[0])
	before := time.Now()
	w.close()
	other := t.worker()
	seen := map[string]bool{}
	for _, m := range other.take(2) {
		seen[m.ID] = true
		other.ack(m)
	}
	t.due(before, 0)
	for _, id := range sent {
		if want := id != msgs[0].ID; seen[id] != want {
			t.Errorf("message %s came back: %v, want %v", id, seen[id], want)
		}
	}
	other.nothingFor(t.rig.Visibility + t.rig.Grain)
}

func closeLeavesOthers(t *probe) {
	w, other := t.competing()
	t.send("body")
	before := time.Now()
	m := other.one()
	w.close()
	other.nothingUntil(before.Add(t.rig.Visibility / 2))
	other.ack(m)
	other.nothingFor(t.rig.Visibility + t.rig.Grain)
}

func closeTwice(t *probe) {
	w := t.worker()
	w.close()
	w.close()
}

func receiveAfterClose(t *probe) {
	w := t.worker()
	w.close()
	t.send("body")
	msgs, err := w.receive(t.ctx, 1, soon)
	if err == nil || errors.Is(err, context.DeadlineExceeded) { // a closed source must not wait
		t.Errorf("got %v, %v from a closed source, want an error that says so", ids(msgs), err)
	}
	other := t.worker()
	other.ack(other.one())
}

func stopping() []promise {
	return []promise{
		{"close in receive", "Close promptly ends a waiting Receive", closeEndsReceive},
		{
			"close and arrivals",
			"messages that arrive during Close reach other workers within seconds",
			closeLosesNoArrival,
		},
		{
			"close in a hurry",
			"Close returns soon after its context ended, and held messages return within the visibility timeout",
			closeInAHurry,
		},
		{
			"close after cancel",
			"messages sent to a cancelled Receive reach other workers soon after Close",
			closeAfterCancel,
		},
		{"no goroutine", "a closed source leaks no goroutine", noGoroutineLeft},
	}
}

func (w *worker) waiting() <-chan received {
	over := make(chan received, 1)
	go func() {
		msgs, err := w.Receive(w.t.ctx, 10)
		over <- received{msgs, err}
	}()
	elapse(time.Second)
	return over
}

func (w *worker) ended(over <-chan received) received {
	select {
	case r := <-over:
		if len(r.msgs) == 0 && r.err == nil {
			w.t.Errorf("receive returned neither messages nor an error")
		}
		return r
	case <-time.After(soon):
		w.t.Fatalf("receive has not returned %v after the source was closed", soon)
	}
	panic("unreachable")
}

func closeEndsReceive(t *probe) {
	w := t.worker()
	over := w.waiting()
	w.close()
	if r := w.ended(over); len(r.msgs) > 0 {
		t.Errorf("got messages %v from an empty queue", ids(r.msgs))
	}
}

func closeLosesNoArrival(t *probe) {
	w := t.worker()
	over := w.waiting()
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		w.close()
	}()
	sent := t.send("first", "second", "third")
	<-closed
	w.ended(over) // the source must hand back any messages that arrived
	t.wantBack(sent, time.Now())
}

func closeInAHurry(t *probe) {
	w := t.worker()
	msgs := w.sent(2)
	w.ack(msgs[0])
	ctx, cancel := context.WithCancel(t.ctx)
	cancel()
	w.gone = true
	// An error is allowed.
	_ = inTime(t, "close with a cancelled context", soon, func() error { return w.Close(ctx) })
	other := t.worker()
	if m := other.one(); m.ID != msgs[1].ID {
		t.Errorf("got %s, want %s, which was held", m.ID, msgs[1].ID)
	} else {
		other.ack(m)
	}
}

func closeAfterCancel(t *probe) {
	w := t.worker()
	ctx, cancel := context.WithCancel(t.ctx)
	over := make(chan received, 1)
	go func() {
		msgs, err := w.Receive(ctx, 10)
		over <- received{msgs, err}
	}()
	elapse(time.Second)
	cancel()
	sent := t.send("first", "second")
	w.ended(over)
	w.close()
	t.wantBack(sent, time.Now())
}

// wantBack fails if another worker does not get all of them soon. On real time a short visibility hides the difference.
func (t *probe) wantBack(sent []string, since time.Time) {
	other := t.worker()
	var got []string
	for len(got) < len(sent) {
		for _, m := range other.take(1) {
			got = append(got, m.ID)
			other.ack(m)
		}
	}
	if took := time.Since(since); t.rig.FakeTime && took > soon {
		t.Errorf("another worker got the messages after %v, want %v at most", took, soon)
	}
	slices.Sort(got)
	slices.Sort(sent)
	if !slices.Equal(got, sent) {
		t.Errorf("got %v, want %v", got, sent)
	}
}

// noGoroutineLeft calls every method that may start a goroutine.
func noGoroutineLeft(t *probe) {
	mark := newMark()
	mark.on(t.ctx, func() {
		w := t.worker()
		msgs := w.sent(5)
		w.ack(msgs[0], msgs[1])
		w.nack(msgs[2], time.Second)
		if w.extends() {
			if err := w.extend(msgs[3]); err != nil {
				t.Errorf("extend: %v", err)
			}
		}
		w.ack(w.one())                           // the nacked one
		_, _ = w.receive(t.ctx, 10, time.Second) // times out, or returns a redelivery
		w.close()
	})
	var left []string
	for range 100 { // goroutines may need a moment to exit
		if left = mark.left(); len(left) == 0 {
			return
		}
		elapse(soon / 100)
	}
	t.Errorf("%d goroutines still run %v after Close:\n%s", len(left), soon, left[0])
}
