package adaptertest

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/queue"
)

func settling() []promise {
	return []promise{
		{"acked is gone", "an acked message does not come back", ackedIsGone},
		{"ack twice", "a second ack of the same delivery does no harm", ackTwice},
		{"many acks", "each concurrent ack applies to its own message", manyAcks},
		{"many nacks", "each concurrent nack applies to its own message", manyNacks},
		{"one gives up", "a caller that gives up does not fail the others", oneGivesUp},
		{"beside receive", "Ack, Nack and Extend work while a Receive waits", settlesBesideReceive},
		{"foreign", "a message that was not received from this source is refused", foreign},
		{"invalid disposition", "Settle refuses an unknown disposition and keeps the message", invalidDisposition},
	}
}

func ackedIsGone(t *probe) {
	w := t.worker()
	t.send("body")
	w.ack(w.one())
	w.nothingFor(2*t.rig.Visibility + t.rig.Grain)
}

func ackTwice(t *probe) {
	w, other := t.pair()
	t.send("first", "second")
	msgs := w.take(2)
	w.ack(msgs[0], msgs[0])
	if w == other {
		w.nack(msgs[1], 0)
	}
	again := other.one()
	if again.ID != msgs[1].ID {
		t.Errorf("got %s, want the one that was not acked, %s", again.ID, msgs[1].ID)
	}
	other.ack(again)
	w.ack(msgs[0])
}

const many = 25

func manyAcks(t *probe) {
	w, other := t.pair()
	msgs := w.sent(many)
	all(msgs[1:], func(m *queue.Message) { w.ack(m) })
	if w == other {
		w.nack(msgs[0], 0)
	}
	if m := other.one(); m.ID != msgs[0].ID {
		t.Errorf("got %s back, want %s, the only one that was not acked", m.ID, msgs[0].ID)
	} else {
		other.ack(m)
	}
	other.nothingFor(t.rig.Visibility + 2*t.rig.Grain)
}

func manyNacks(t *probe) {
	w, other := t.pair()
	msgs := w.sent(many)
	before := time.Now()
	all(msgs, func(m *queue.Message) { w.nack(m, 0) })
	seen := map[string]bool{}
	for _, m := range other.take(many) {
		seen[m.ID] = true
		other.ack(m)
	}
	t.due(before, 0)
	if len(seen) != many {
		t.Errorf("got %d different messages back, want %d", len(seen), many)
	}
}

func (w *worker) sent(n int) []*queue.Message {
	for i := range n {
		w.t.send(fmt.Sprint("body ", i))
	}
	return w.take(n)
}

func all(msgs []*queue.Message, f func(*queue.Message)) {
	var wg sync.WaitGroup
	for _, m := range msgs {
		wg.Go(func() { f(m) })
	}
	wg.Wait()
}

func oneGivesUp(t *probe) {
	w := t.worker()
	msgs := w.sent(5)
	given, cancel := context.WithCancel(t.ctx)
	cancel()
	all(msgs, func(m *queue.Message) {
		if m == msgs[0] {
			err := inTime(t, "ack with a cancelled context", soon, func() error { return w.Ack(given, m) })
			if err != nil && !errors.Is(err, context.Canceled) {
				t.Errorf("got %v from the cancelled ack, want nil or context.Canceled", err)
			}
			return
		}
		w.ack(m)
	})
	end := time.Now().Add(2 * (t.rig.Visibility + t.rig.Grain))
	for {
		back, err := w.receive(t.ctx, 10, time.Until(end))
		if err != nil {
			return
		}
		for _, m := range back {
			if m.ID != msgs[0].ID {
				t.Errorf("%s came back, although its own ack succeeded", m.ID)
			}
			w.ack(m)
		}
	}
}

func settlesBesideReceive(t *probe) {
	w := t.worker()
	msgs := w.sent(3)
	for _, m := range msgs {
		w.keep(m) // sending and receiving them may have used the visibility up
	}
	next := w.later()
	elapse(time.Second / 2) // let the Receive start waiting
	beside := func(what string, call func() error) {
		if err := inTime(t, what+" during a Receive", soon, call); err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
	beside("ack", func() error { return w.Ack(t.ctx, msgs[0]) })
	if w.extends() {
		beside("extend", func() error { return w.Extend(t.ctx, msgs[2]) })
	}
	beside("nack", func() error { return w.Nack(t.ctx, msgs[1], 0) }) // last: it ends the wait
	again := <-next
	if got := ids(again); len(got) != 1 || got[0] != msgs[1].ID {
		t.Errorf("got %v from Receive, want %s, which was nacked", got, msgs[1].ID)
	}
	w.ack(append(again, msgs[2])...)
}

func foreign(t *probe) {
	w := t.worker()
	id := t.send("body")[0]
	for _, m := range []*queue.Message{{ID: "nobody"}, {ID: id}, {ID: id, Receipt: 1}, {ID: id, Receipt: "receipt"}} {
		if err := w.Ack(t.ctx, m); err == nil {
			t.Errorf("the ack of %s with receipt %v succeeded", m.ID, m.Receipt)
		}
		if err := w.Nack(t.ctx, m, 0); err == nil {
			t.Errorf("the nack of %s with receipt %v succeeded", m.ID, m.Receipt)
		}
		if w.extends() && w.extend(m) == nil {
			t.Errorf("the extension of %s with receipt %v succeeded", m.ID, m.Receipt)
		}
		if w.DeadLetter(t.ctx, m, queue.Disposal{Reason: "x"}) == nil {
			t.Errorf("the dead letter of %s with receipt %v succeeded", m.ID, m.Receipt)
		}
		if _, err := w.Settle(t.ctx, m, queue.Disposal{Disposition: queue.Abandoned}); err == nil {
			t.Errorf("abandoning %s with receipt %v succeeded", m.ID, m.Receipt)
		}
	}
	w.ack(w.one())
}

func invalidDisposition(t *probe) {
	w, other := t.pair()
	m := w.sent(1)[0]
	for _, d := range []queue.Disposition{0, queue.Abandoned + 1} {
		if _, err := w.Settle(t.ctx, m, queue.Disposal{Disposition: d}); err == nil {
			t.Errorf("Settle accepted the disposition %d", d)
		}
	}
	w.nack(m, 0)
	other.ack(other.one())
}

func losing() []promise {
	return []promise{
		{
			"taken away",
			"once another worker has the message, the old delivery is not held and cannot disturb that worker",
			takenAway,
		},
		{
			"acked not held",
			"a delivery that was acked is not held, and a nack of it brings nothing back",
			ackedIsNotHeld,
		},
		{
			"nacked not held",
			"a delivery that was nacked is not held: a second nack and an ack of it change nothing",
			nackedIsNotHeld,
		},
		{"revoked", "Revoked is closed soon after the broker took a message back", revoked},
	}
}

func (t *probe) notHeld(what string, err error) {
	if !errors.Is(err, queue.ErrNotHeld) {
		t.Errorf("%s: got %v, want queue.ErrNotHeld", what, err)
	}
}

// harmless allows success too, because a broker may silently ignore a late call.
func (t *probe) harmless(what string, err error) {
	if err != nil {
		t.notHeld(what, err)
	}
}

func takenAway(t *probe) {
	w, other := t.competing()
	w.needExtend()
	t.send("body")
	old := w.one()
	current := other.one() // after the visibility
	taken := time.Now()
	t.notHeld("extend", w.extend(old))
	t.notHeld("nack", w.Nack(t.ctx, old, 0))
	// A broker may honour or silently ignore a delete from an old delivery.
	t.harmless("ack", w.Ack(t.ctx, old))
	if left := t.rig.Visibility - time.Since(taken) - t.rig.Grain; left > 0 {
		w.nothingFor(left / 2)
	}
	other.ack(current)
	w.nothingFor(t.rig.Visibility + t.rig.Grain)
}

func ackedIsNotHeld(t *probe) {
	w := t.worker()
	t.send("body")
	m := w.one()
	w.ack(m)
	if w.extends() {
		t.notHeld("extend", w.extend(m))
	}
	t.harmless("nack", w.Nack(t.ctx, m, 0))
	w.nothingFor(t.rig.Visibility + t.rig.Grain)
}

func nackedIsNotHeld(t *probe) {
	w := t.worker()
	t.send("body")
	m := w.one()
	before := time.Now()
	w.nack(m, 2*time.Second)
	if w.extends() {
		t.notHeld("extend", w.extend(m))
	}
	t.harmless("nack", w.Nack(t.ctx, m, 0))
	t.harmless("ack", w.Ack(t.ctx, m))
	again := w.one()
	t.due(before, 2*time.Second) // the late calls changed nothing
	w.ack(again)
}

func revoked(t *probe) {
	t.need(t.queue.Revoke != nil, "the rig cannot revoke")
	w := t.worker()
	id := t.send("body")[0]
	m := w.one()
	if m.Revoked == nil {
		t.Fatalf("Revoked is nil, although the broker can take messages back")
	}
	select {
	case <-m.Revoked:
		t.Fatalf("Revoked is closed although the message is held")
	default:
	}
	if err := t.queue.Revoke(t.ctx, m); err != nil {
		t.Fatalf("the rig cannot revoke: %v", err)
	}
	select {
	case <-m.Revoked:
	case <-time.After(soon):
		t.Fatalf("Revoked is not closed %v after the broker took the message back", soon)
	}
	if again := w.one(); again.ID != id {
		t.Errorf("got %s, want %s, which was taken back", again.ID, id)
	} else {
		w.ack(again)
	}
}

func deadLetters() []promise {
	return []promise{
		{
			"dead letter",
			"a dead letter holds the body, the attributes, the reason and the identity, and the original is removed",
			deadLetter,
		},
		{
			"dead letter fails",
			"a message stays if it cannot be copied to the dead letters, and the error says so",
			deadLetterFails,
		},
	}
}

func (t *probe) deadLetterer() *worker {
	t.need(t.queue.DeadLetters != nil, "the source has no dead-letter queue")
	return t.worker()
}

func deadLetter(t *probe) {
	w := t.deadLetterer()
	attrs := []queue.Attribute{
		{Name: "Idempotency-Key", Value: []byte("k")}, {Name: "Bytes", Value: []byte{0, 0xff}, Binary: true},
	}
	t.sendMessage(queue.Message{Body: []byte("ключ 鍵"), Attributes: attrs})
	m := w.one()
	letter := queue.Disposal{Reason: deadletter.MalformedBody, Detail: "why", Identity: `{"key":"鍵"}`, Attempts: 3}
	err := w.call("dead letter", func(ctx context.Context) error { return w.DeadLetter(ctx, m, letter) })
	if err != nil {
		t.Fatalf("dead letter: %v", err)
	}
	dead := t.deadNow()
	if len(dead) != 1 {
		t.Fatalf("got %d dead letters, want the one message", len(dead))
	}
	dead[0].Letter.Disposition = 0 // A copy need not say it.
	if got := dead[0]; string(got.Message.Body) != "ключ 鍵" || !reflect.DeepEqual(got.Letter, letter) {
		t.Errorf("got dead letter %q, %+v, want what was sent with %+v", got.Message.Body, got.Letter, letter)
	}
	for _, a := range attrs {
		t.hasAttribute(dead[0].Message.Attributes, a)
	}
	w.nothingFor(t.rig.Visibility + t.rig.Grain)
}

func (t *probe) deadNow() []Dead {
	dead, err := t.queue.DeadLetters(t.ctx)
	if err != nil {
		t.Fatalf("the rig cannot list dead letters: %v", err)
	}
	return dead
}

func deadLetterFails(t *probe) {
	w := t.deadLetterer()
	t.need(t.queue.BreakDeadLetters != nil, "the rig cannot make a copy fail")
	id := t.send("body")[0]
	m := w.one()
	if err := t.queue.BreakDeadLetters(t.ctx); err != nil {
		t.Fatalf("the rig cannot make a copy fail: %v", err)
	}
	err := w.call("dead letter", func(ctx context.Context) error {
		return w.DeadLetter(ctx, m, queue.Disposal{Reason: deadletter.MalformedBody})
	})
	if err == nil {
		t.Errorf("dead-lettering returned nil, although the copy failed")
	}
	w.nack(m, 0)
	if again := w.one(); again.ID != id || string(again.Body) != "body" {
		t.Errorf("got %s with %q, want %s, which was not copied", again.ID, again.Body, id)
	} else {
		w.ack(again)
	}
}
