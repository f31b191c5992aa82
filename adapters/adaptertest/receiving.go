package adaptertest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

func receiveCases() []contractCase {
	return []contractCase{
		{"limit", "Receive returns either an error or between 1 and limit messages", testReceiveLimit},
		{"limit of none", "a limit of zero does not mean unlimited", testReceiveLimitZero},
		{"waits", "Receive waits until there is a message", testReceiveBlocks},
		{
			"context", "a canceled Receive promptly returns the context's error and does not lose messages",
			testReceiveHonorsContext,
		},
		{"ended context", "Receive with a canceled context does not consume a message", testReceiveAlreadyCanceled},
		{"held once", "a message that is held is not delivered a second time", testHeldNotRedelivered},
		{
			"held at home", "a message that is held is not delivered again by the same source",
			testHeldNotRedeliveredToSelf,
		},
	}
}

func testReceiveLimit(t *caseRunner) {
	w := t.newWorker()
	for i := range 12 {
		t.send(fmt.Sprint("body ", i))
	}
	left := 12
	for _, n := range []int{1, 3, 100} {
		msgs, err := w.receive(t.ctx, n, t.harness.VisibilityTimeout+brokerDelayTolerance)
		if err != nil || len(msgs) > n {
			t.Fatalf("got %d messages and %v, want 1 to %d", len(msgs), err, n)
		}
		left -= len(msgs)
		w.ack(msgs...)
	}
	if left > 0 {
		w.ack(w.receiveN(left)...)
	}
}

func testReceiveLimitZero(t *caseRunner) {
	w := t.newWorker()
	t.send("first", "second", "third")
	for _, n := range []int{0, -1} {
		if msgs, err := w.receive(t.ctx, n, time.Second); len(msgs) > 1 {
			t.Errorf("limit %d: got %d messages and %v, want one or an error", n, len(msgs), err)
		}
	}
}

func testReceiveBlocks(t *caseRunner) {
	w := t.newWorker()
	got := w.receiveOneAsync()
	sleep(2 * time.Second)
	before := time.Now()
	id := t.send("body")[0]
	msgs := <-got
	t.wantMinElapsed(before, 0)
	if len(msgs) != 1 || msgs[0].ID != id {
		t.Fatalf("got %v, want %s", messageIDs(msgs), id)
	}
	w.ack(msgs...)
}

func testReceiveHonorsContext(t *caseRunner) {
	w, other := t.newWorkerPair()
	ctx, cancel := context.WithCancel(t.ctx)
	defer cancel()
	done := make(chan receiveResult, 1)
	go func() {
		msgs, err := w.Receive(ctx, 10)
		done <- receiveResult{msgs, err}
	}()
	sleep(time.Second)
	cancel()
	select {
	case r := <-done:
		if len(r.msgs) > 0 || !errors.Is(r.err, context.Canceled) {
			t.Errorf("got messages %v and %v, want context.Canceled", messageIDs(r.msgs), r.err)
		}
	case <-time.After(callTimeout):
		t.Fatalf("receive is still blocked %v after its context was canceled", callTimeout)
	}
	t.send("body")
	sleep(time.Second / 10) // If a poll is still running, give it time to pick up the message.
	before := time.Now()
	other.ack(other.receiveOne())
	t.wantMinElapsed(before, 0)
}

func testReceiveAlreadyCanceled(t *caseRunner) {
	w := t.newWorker()
	t.send("body")
	ctx, cancel := context.WithCancel(t.ctx)
	cancel()
	msgs, err := w.receive(ctx, 10, brokerDelayTolerance)
	if len(msgs) == 0 {
		if !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want context.Canceled", err)
		}
		msgs = w.receiveN(1)
		if msgs[0].ReceiveCount > 1 {
			t.Errorf("the message was received %d times, want it untouched by an already canceled Receive",
				msgs[0].ReceiveCount)
		}
	}
	w.ack(msgs...)
}

func testHeldNotRedelivered(t *caseRunner) {
	const messages = 50
	for i := range messages {
		t.send(fmt.Sprint("body ", i))
	}
	var mu sync.Mutex
	seen := map[string]int{}
	ctx, cancel := context.WithTimeout(t.ctx, t.harness.VisibilityTimeout+brokerDelayTolerance)
	defer cancel()
	w, other := t.newWorkerPair()
	workers := map[*sourceUnderTest]bool{w: true, other: true}
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			for ctx.Err() == nil {
				msgs, err := w.receive(ctx, 3, t.harness.VisibilityTimeout+brokerDelayTolerance)
				if err != nil {
					return // An unexpected error shows up below as a missing message.
				}
				for _, m := range msgs {
					w.ack(m)
					mu.Lock()
					seen[m.ID]++
					if len(seen) == messages {
						cancel()
					}
					mu.Unlock()
				}
			}
		})
	}
	wg.Wait()
	for id, n := range seen {
		if n > 1 {
			t.Errorf("%s was delivered %d times", id, n)
		}
	}
	if len(seen) != messages {
		t.Errorf("got %d messages, want %d", len(seen), messages)
	}
}

func testHeldNotRedeliveredToSelf(t *caseRunner) {
	w := t.newWorker()
	t.send("body")
	before := time.Now()
	m := w.receiveOne()
	w.wantNoMessageUntil(before.Add(t.harness.VisibilityTimeout / 2))
	w.ack(m)
}

func visibilityCases() []contractCase {
	return []contractCase{
		{"unacked", "an unsettled message is redelivered after its visibility timeout", testUnackedRedelivered},
		{"nack delay", "a nacked message is redelivered after its delay", testNackDelay},
		{"nack fraction", "the delay of a nack is rounded up, never down", testNackDelayRoundsUp},
		{"nack none", "a message nacked with no delay is redelivered immediately", testNackZeroDelay},
		{"nack negative", "a negative delay is treated as zero", testNackNegativeDelay},
		{"nack long", "a delay may exceed the visibility timeout", testNackLongDelay},
		{"due first", "nacked messages return in the order in which they are due", testEarliestDueRedeliveredFirst},
		{"nack wakes", "a nack wakes a worker that is blocked in Receive", testNackWakesReceive},
		{"extend", "Extend hides a message for another visibility timeout", testExtendKeepsInvisible},
		{"visibility", "VisibilityTimeout reports how long a message stays hidden", testVisibilityTimeout},
	}
}

func testUnackedRedelivered(t *caseRunner) {
	w, other := t.newCompetingWorkers()
	id := t.send("body")[0]
	before := time.Now()
	w.receiveOne()
	m := other.receiveOne()
	t.wantMinElapsed(before, t.harness.VisibilityTimeout)
	if m.ID != id {
		t.Errorf("got %s, want %s", m.ID, id)
	}
	other.ack(m)
	w.wantNoMessageFor(t.harness.VisibilityTimeout + t.harness.Resolution)
}

func testNackDelay(t *caseRunner) { t.checkNackDelay(2*time.Second, 2*time.Second) }

func testNackDelayRoundsUp(t *caseRunner) {
	t.checkNackDelay(1100*time.Millisecond, 1100*time.Millisecond)
}

func testNackZeroDelay(t *caseRunner) { t.checkNackDelay(0, 0) }

func testNackNegativeDelay(t *caseRunner) { t.checkNackDelay(-time.Minute, 0) }

func testNackLongDelay(t *caseRunner) {
	t.checkNackDelay(t.harness.VisibilityTimeout+2*time.Second, t.harness.VisibilityTimeout+2*time.Second)
}

func (r *caseRunner) checkNackDelay(delay, want time.Duration) {
	w, other := r.newWorkerPair()
	r.send("body")
	m := w.receiveOne()
	before := time.Now()
	w.nack(m, delay)
	again := other.receiveOne()
	r.wantMinElapsed(before, want)
	if again.ID != m.ID {
		r.Errorf("got %s, want %s", again.ID, m.ID)
	}
	other.ack(again)
}

func testEarliestDueRedeliveredFirst(t *caseRunner) {
	w, other := t.newWorkerPair()
	t.send("first", "second", "third")
	msgs := w.receiveN(3)
	before := time.Now()
	w.nack(msgs[0], 2*t.harness.VisibilityTimeout)
	w.nack(msgs[1], 2*time.Second)
	w.ack(msgs[2])
	first := other.receiveOne()
	t.wantMinElapsed(before, 2*time.Second)
	if first.ID != msgs[1].ID {
		t.Errorf("got %s, want %s, which is due first", first.ID, msgs[1].ID)
	}
	other.ack(first)
	second := other.receiveNWithin(1, 2*t.harness.VisibilityTimeout+brokerDelayTolerance)[0]
	t.wantMinElapsed(before, 2*t.harness.VisibilityTimeout)
	other.ack(second)
}

func testNackWakesReceive(t *caseRunner) {
	w, other := t.newWorkerPair()
	t.send("body")
	m := w.receiveOne()
	next := other.receiveOneAsync()
	sleep(t.harness.Resolution)
	before := time.Now()
	w.nack(m, 0)
	again := <-next
	t.wantMinElapsed(before, 0)
	other.ack(again...)
}

func testExtendKeepsInvisible(t *caseRunner) {
	w, other := t.newCompetingWorkers()
	w.skipUnlessCanExtend()
	t.send("body")
	last := time.Now()
	m := w.receiveOne()
	extensions := 5
	if t.harness.FakeTime {
		extensions = 40
	}
	for range extensions {
		other.wantNoMessageUntil(last.Add(t.harness.VisibilityTimeout * 3 / 5))
		last = time.Now()
		if err := w.extend(m); err != nil {
			t.Fatalf("extend: %v", err)
		}
	}
	again := other.receiveOne()
	t.wantMinElapsed(last, t.harness.VisibilityTimeout)
	other.ack(again)
}

func testVisibilityTimeout(t *caseRunner) {
	w := t.newWorker()
	w.skipUnlessCanExtend()
	t.send("body")
	m := w.receiveOne()
	if got := w.Describe().VisibilityTimeout; got != t.harness.VisibilityTimeout {
		t.Errorf("got VisibilityTimeout %v, want %v", got, t.harness.VisibilityTimeout)
	}
	w.ack(m)
}
