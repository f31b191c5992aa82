package adaptertest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

func receiving() []promise {
	return []promise{
		{"limit", "Receive returns one to limit messages, and never none without an error", limit},
		{"limit of none", "a limit of zero does not mean unlimited", limitZero},
		{"waits", "Receive waits until there is a message", waits},
		{"context", "Receive ends soon after its context with that context's error, and loses nothing", honoursContext},
		{"ended context", "Receive with a cancelled context takes no message", endedContext},
		{"held once", "a message that is held is not delivered a second time", heldOnce},
		{"held at home", "a message that is held is not delivered again by the same source", heldAtHome},
	}
}

func limit(t *probe) {
	w := t.worker()
	for i := range 12 {
		t.send(fmt.Sprint("body ", i))
	}
	left := 12
	for _, n := range []int{1, 3, 100} {
		msgs, err := w.receive(t.ctx, n, t.rig.Visibility+slack)
		if err != nil || len(msgs) > n {
			t.Fatalf("got %d messages and %v, want 1 to %d", len(msgs), err, n)
		}
		left -= len(msgs)
		w.ack(msgs...)
	}
	if left > 0 {
		w.ack(w.take(left)...)
	}
}

func limitZero(t *probe) {
	w := t.worker()
	t.send("first", "second", "third")
	for _, n := range []int{0, -1} {
		if msgs, err := w.receive(t.ctx, n, time.Second); len(msgs) > 1 {
			t.Errorf("limit %d: got %d messages and %v, want one or an error", n, len(msgs), err)
		}
	}
}

func waits(t *probe) {
	w := t.worker()
	got := w.later()
	elapse(2 * time.Second)
	before := time.Now()
	id := t.send("body")[0]
	msgs := <-got
	t.due(before, 0)
	if len(msgs) != 1 || msgs[0].ID != id {
		t.Fatalf("got %v, want %s", ids(msgs), id)
	}
	w.ack(msgs...)
}

func honoursContext(t *probe) {
	w, other := t.pair()
	ctx, cancel := context.WithCancel(t.ctx)
	defer cancel()
	done := make(chan received, 1)
	go func() {
		msgs, err := w.Receive(ctx, 10)
		done <- received{msgs, err}
	}()
	elapse(time.Second)
	cancel()
	select {
	case r := <-done:
		if len(r.msgs) > 0 || !errors.Is(r.err, context.Canceled) {
			t.Errorf("got messages %v and %v, want context.Canceled", ids(r.msgs), r.err)
		}
	case <-time.After(soon):
		t.Fatalf("receive has not returned %v after its context ended", soon)
	}
	t.send("body")
	elapse(time.Second / 10) // let a leftover poll take the message
	before := time.Now()
	other.ack(other.one())
	t.due(before, 0)
}

func endedContext(t *probe) {
	w := t.worker()
	t.send("body")
	ctx, cancel := context.WithCancel(t.ctx)
	cancel()
	msgs, err := w.receive(ctx, 10, slack)
	if len(msgs) == 0 {
		if !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want context.Canceled", err)
		}
		msgs = w.take(1)
		if msgs[0].Receives > 1 {
			t.Errorf("the message was received %d times, want it untouched by an already cancelled Receive",
				msgs[0].Receives)
		}
	}
	w.ack(msgs...)
}

func heldOnce(t *probe) {
	const messages = 50
	for i := range messages {
		t.send(fmt.Sprint("body ", i))
	}
	var mu sync.Mutex
	seen := map[string]int{}
	ctx, cancel := context.WithTimeout(t.ctx, t.rig.Visibility+slack)
	defer cancel()
	w, other := t.pair()
	workers := map[*worker]bool{w: true, other: true}
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			for ctx.Err() == nil {
				msgs, err := w.receive(ctx, 3, t.rig.Visibility+slack)
				if err != nil {
					return // any error but the context's shows below as a missing message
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

func heldAtHome(t *probe) {
	w := t.worker()
	t.send("body")
	before := time.Now()
	m := w.one()
	w.nothingUntil(before.Add(t.rig.Visibility / 2))
	w.ack(m)
}

func hiding() []promise {
	return []promise{
		{"unacked", "an unsettled message returns to any worker after its visibility timeout", comesBack},
		{"nack delay", "a nacked message comes after its delay", nackDelay},
		{"nack fraction", "the delay of a nack is rounded up, never down", nackFraction},
		{"nack none", "a nack without delay brings the message at once", nackZero},
		{"nack negative", "a negative delay counts as none", nackNegative},
		{"nack long", "a delay may exceed the visibility timeout", nackLong},
		{"due first", "nacked messages return in the order in which they are due", dueFirst},
		{"nack wakes", "a nack wakes a worker that waits", nackWakes},
		{"extend", "Extend hides a message for another visibility timeout", extendHides},
		{"visibility", "Visibility says for how long a message stays hidden", visibilityHolds},
	}
}

func comesBack(t *probe) {
	w, other := t.competing()
	id := t.send("body")[0]
	before := time.Now()
	w.one()
	m := other.one()
	t.due(before, t.rig.Visibility)
	if m.ID != id {
		t.Errorf("got %s, want %s", m.ID, id)
	}
	other.ack(m)
	w.nothingFor(t.rig.Visibility + t.rig.Grain)
}

func nackDelay(t *probe) { t.nackFor(2*time.Second, 2*time.Second) }

func nackFraction(t *probe) { t.nackFor(1100*time.Millisecond, 1100*time.Millisecond) }

func nackZero(t *probe) { t.nackFor(0, 0) }

func nackNegative(t *probe) { t.nackFor(-time.Minute, 0) }

func nackLong(t *probe) { t.nackFor(t.rig.Visibility+2*time.Second, t.rig.Visibility+2*time.Second) }

func (t *probe) nackFor(delay, want time.Duration) {
	w, other := t.pair()
	t.send("body")
	m := w.one()
	before := time.Now()
	w.nack(m, delay)
	again := other.one()
	t.due(before, want)
	if again.ID != m.ID {
		t.Errorf("got %s, want %s", again.ID, m.ID)
	}
	other.ack(again)
}

func dueFirst(t *probe) {
	w, other := t.pair()
	t.send("first", "second", "third")
	msgs := w.take(3)
	before := time.Now()
	w.nack(msgs[0], 2*t.rig.Visibility)
	w.nack(msgs[1], 2*time.Second)
	w.ack(msgs[2])
	first := other.one()
	t.due(before, 2*time.Second)
	if first.ID != msgs[1].ID {
		t.Errorf("got %s, want %s, which is due first", first.ID, msgs[1].ID)
	}
	other.ack(first)
	second := other.takeWithin(1, 2*t.rig.Visibility+slack)[0]
	t.due(before, 2*t.rig.Visibility)
	other.ack(second)
}

func nackWakes(t *probe) {
	w, other := t.pair()
	t.send("body")
	m := w.one()
	back := other.later()
	elapse(t.rig.Grain)
	before := time.Now()
	w.nack(m, 0)
	again := <-back
	t.due(before, 0)
	other.ack(again...)
}

func extendHides(t *probe) {
	w, other := t.competing()
	w.needExtend()
	t.send("body")
	last := time.Now()
	m := w.one()
	times := 5
	if t.rig.FakeTime {
		times = 40
	}
	for range times {
		other.nothingUntil(last.Add(t.rig.Visibility * 3 / 5))
		last = time.Now()
		if err := w.extend(m); err != nil {
			t.Fatalf("extend: %v", err)
		}
	}
	again := other.one()
	t.due(last, t.rig.Visibility)
	other.ack(again)
}

func visibilityHolds(t *probe) {
	w := t.worker()
	w.needExtend()
	t.send("body")
	m := w.one()
	if got := w.Describe().Visibility; got != t.rig.Visibility {
		t.Errorf("got visibility %v, want %v", got, t.rig.Visibility)
	}
	w.ack(m)
}
