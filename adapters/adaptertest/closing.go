package adaptertest

import (
	"context"
	"errors"
	"slices"
	"time"
)

// closeCases checks that no messages are lost when a source is closed. A message counts as held from the time it is
// received until it is acked or nacked.
func closeCases() []contractCase {
	return []contractCase{
		{
			"close loses nothing",
			"Close immediately releases unacked messages to other workers, and acked messages are not redelivered",
			testCloseLosesNothing,
		},
		{"close leaves others", "Close does not affect messages held by other workers", testCloseSparesOtherWorkers},
		{"close twice", "calling Close twice is harmless", testCloseTwice},
		{"closed", "Receive on a closed source returns an error", testReceiveAfterClose},
	}
}

func testCloseLosesNothing(t *caseRunner) {
	w := t.newWorker()
	sent := t.send("first", "second", "third")
	msgs := w.receiveN(3)
	w.ack(msgs[0])
	before := time.Now()
	w.close()
	other := t.newWorker()
	seen := map[string]bool{}
	for _, m := range other.receiveN(2) {
		seen[m.ID] = true
		other.ack(m)
	}
	t.wantMinElapsed(before, 0)
	for _, id := range sent {
		if want := id != msgs[0].ID; seen[id] != want {
			t.Errorf("message %s: redelivered = %v, want %v", id, seen[id], want)
		}
	}
	other.wantNoMessageFor(t.harness.VisibilityTimeout + t.harness.Resolution)
}

func testCloseSparesOtherWorkers(t *caseRunner) {
	w, other := t.newCompetingWorkers()
	t.send("body")
	before := time.Now()
	m := other.receiveOne()
	w.close()
	other.wantNoMessageUntil(before.Add(t.harness.VisibilityTimeout / 2))
	other.ack(m)
	other.wantNoMessageFor(t.harness.VisibilityTimeout + t.harness.Resolution)
}

func testCloseTwice(t *caseRunner) {
	w := t.newWorker()
	w.close()
	w.close()
}

func testReceiveAfterClose(t *caseRunner) {
	w := t.newWorker()
	w.close()
	t.send("body")
	msgs, err := w.receive(t.ctx, 1, callTimeout)
	if err == nil || errors.Is(err, context.DeadlineExceeded) { // Receive must not block on a closed source.
		t.Errorf("got %v, %v from a closed source, want an immediate error", messageIDs(msgs), err)
	}
	other := t.newWorker()
	other.ack(other.receiveOne())
}

func shutdownCases() []contractCase {
	return []contractCase{
		{"close in receive", "Close promptly unblocks a pending Receive", testCloseEndsReceive},
		{
			"close and arrivals",
			"messages that arrive during Close reach other workers within seconds",
			testCloseLosesNoArrival,
		},
		{
			"close in a hurry",
			"a canceled Close returns promptly, and held messages are redelivered within the visibility timeout",
			testCloseHonorsContext,
		},
		{
			"close after cancel",
			"messages sent to a canceled Receive reach other workers soon after Close",
			testCloseAfterCancel,
		},
		{"no goroutine", "a closed source does not leak goroutines", testNoGoroutineLeak},
	}
}

func (s *sourceUnderTest) startReceive() <-chan receiveResult {
	done := make(chan receiveResult, 1)
	go func() {
		msgs, err := s.Receive(s.t.ctx, 10)
		done <- receiveResult{msgs, err}
	}()
	sleep(time.Second)
	return done
}

func (s *sourceUnderTest) awaitReceive(done <-chan receiveResult) receiveResult {
	select {
	case r := <-done:
		if len(r.msgs) == 0 && r.err == nil {
			s.t.Errorf("receive returned neither messages nor an error")
		}
		return r
	case <-time.After(callTimeout):
		s.t.Fatalf("receive is still blocked %v after the source was closed", callTimeout)
	}
	panic("unreachable")
}

func testCloseEndsReceive(t *caseRunner) {
	w := t.newWorker()
	done := w.startReceive()
	w.close()
	if r := w.awaitReceive(done); len(r.msgs) > 0 {
		t.Errorf("got messages %v from an empty queue", messageIDs(r.msgs))
	}
}

func testCloseLosesNoArrival(t *caseRunner) {
	w := t.newWorker()
	done := w.startReceive()
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		w.close()
	}()
	sent := t.send("first", "second", "third")
	<-closed
	w.awaitReceive(done) // the source must requeue any messages that arrived
	t.wantRedeliveredSoon(sent, time.Now())
}

func testCloseHonorsContext(t *caseRunner) {
	w := t.newWorker()
	msgs := w.sendAndReceive(2)
	w.ack(msgs[0])
	ctx, cancel := context.WithCancel(t.ctx)
	cancel()
	w.stopped = true
	// Close may return an error here, as long as it returns promptly.
	_ = callWithTimeout(t, "close with a canceled context", callTimeout, func() error { return w.Close(ctx) })
	other := t.newWorker()
	if m := other.receiveOne(); m.ID != msgs[1].ID {
		t.Errorf("got %s, want %s, which was held", m.ID, msgs[1].ID)
	} else {
		other.ack(m)
	}
}

func testCloseAfterCancel(t *caseRunner) {
	w := t.newWorker()
	ctx, cancel := context.WithCancel(t.ctx)
	done := make(chan receiveResult, 1)
	go func() {
		msgs, err := w.Receive(ctx, 10)
		done <- receiveResult{msgs, err}
	}()
	sleep(time.Second)
	cancel()
	sent := t.send("first", "second")
	w.awaitReceive(done)
	w.close()
	t.wantRedeliveredSoon(sent, time.Now())
}

// wantRedeliveredSoon checks that another worker promptly receives all the messages in sent. The delay is checked only
// with a fake clock, because real-time runs use a visibility timeout too short to distinguish a requeued message from
// one that timed out.
func (r *caseRunner) wantRedeliveredSoon(sent []string, since time.Time) {
	other := r.newWorker()
	var got []string
	for len(got) < len(sent) {
		for _, m := range other.receiveN(1) {
			got = append(got, m.ID)
			other.ack(m)
		}
	}
	if took := time.Since(since); r.harness.FakeTime && took > callTimeout {
		r.Errorf("another worker got the messages after %v, want at most %v", took, callTimeout)
	}
	slices.Sort(got)
	slices.Sort(sent)
	if !slices.Equal(got, sent) {
		r.Errorf("got %v, want %v", got, sent)
	}
}

// testNoGoroutineLeak calls every method that may start a goroutine and checks that no goroutines outlive Close.
func testNoGoroutineLeak(t *caseRunner) {
	label := newGoroutineLabel()
	label.run(t.ctx, func() {
		w := t.newWorker()
		msgs := w.sendAndReceive(5)
		w.ack(msgs[0], msgs[1])
		w.nack(msgs[2], time.Second)
		if w.canExtend() {
			if err := w.extend(msgs[3]); err != nil {
				t.Errorf("extend: %v", err)
			}
		}
		w.ack(w.receiveOne())                    // the message nacked above
		_, _ = w.receive(t.ctx, 10, time.Second) // either times out or returns a redelivered message
		w.close()
	})
	var leaked []string
	for range 100 { // goroutines may need a moment to exit
		if leaked = label.leakedStacks(); len(leaked) == 0 {
			return
		}
		sleep(callTimeout / 100)
	}
	t.Errorf("%d goroutines are still running %v after Close:\n%s", len(leaked), callTimeout, leaked[0])
}
