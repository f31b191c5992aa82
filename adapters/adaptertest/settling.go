package adaptertest

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"time"

	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// settleCases checks Settle, the method that acks, nacks, dead-letters or abandons a message.
func settleCases() []contractCase {
	return []contractCase{
		{"acked is gone", "an acked message is not redelivered", testAckedIsGone},
		{"ack twice", "acking the same delivery twice is harmless", testAckTwice},
		{"many acks", "each concurrent ack applies to its own message", testConcurrentAcks},
		{"many nacks", "each concurrent nack applies to its own message", testConcurrentNacks},
		{"one gives up", "canceling one call does not cause concurrent calls to fail", testCancelSparesOtherCalls},
		{"beside receive", "Ack, Nack and Extend work while Receive is blocked", testSettleDuringReceive},
		{"foreign", "a message that was not received from this source is rejected", testForeignMessageRejected},
		{"invalid disposition", "Settle rejects an unknown disposition and keeps the message", testInvalidDisposition},
	}
}

func testAckedIsGone(t *caseRunner) {
	w := t.newWorker()
	t.send("body")
	w.ack(w.receiveOne())
	w.wantNoMessageFor(2*t.harness.VisibilityTimeout + t.harness.Resolution)
}

func testAckTwice(t *caseRunner) {
	w, other := t.newWorkerPair()
	t.send("first", "second")
	msgs := w.receiveN(2)
	w.ack(msgs[0], msgs[0])
	if w == other {
		w.nack(msgs[1], 0)
	}
	again := other.receiveOne()
	if again.ID != msgs[1].ID {
		t.Errorf("got %s, want the unacked message %s", again.ID, msgs[1].ID)
	}
	other.ack(again)
	w.ack(msgs[0])
}

const concurrentMessages = 25

func testConcurrentAcks(t *caseRunner) {
	w, other := t.newWorkerPair()
	msgs := w.sendAndReceive(concurrentMessages)
	forEachConcurrently(msgs[1:], func(m *queue.Message) { w.ack(m) })
	if w == other {
		w.nack(msgs[0], 0)
	}
	if m := other.receiveOne(); m.ID != msgs[0].ID {
		t.Errorf("got %s back, want %s, the only one that was not acked", m.ID, msgs[0].ID)
	} else {
		other.ack(m)
	}
	other.wantNoMessageFor(t.harness.VisibilityTimeout + 2*t.harness.Resolution)
}

func testConcurrentNacks(t *caseRunner) {
	w, other := t.newWorkerPair()
	msgs := w.sendAndReceive(concurrentMessages)
	before := time.Now()
	forEachConcurrently(msgs, func(m *queue.Message) { w.nack(m, 0) })
	seen := map[string]bool{}
	for _, m := range other.receiveN(concurrentMessages) {
		seen[m.ID] = true
		other.ack(m)
	}
	t.wantMinElapsed(before, 0)
	if len(seen) != concurrentMessages {
		t.Errorf("got %d different messages back, want %d", len(seen), concurrentMessages)
	}
}

func (s *sourceUnderTest) sendAndReceive(n int) []*queue.Message {
	for i := range n {
		s.t.send(fmt.Sprint("body ", i))
	}
	return s.receiveN(n)
}

func forEachConcurrently(msgs []*queue.Message, f func(*queue.Message)) {
	var wg sync.WaitGroup
	for _, m := range msgs {
		wg.Go(func() { f(m) })
	}
	wg.Wait()
}

func testCancelSparesOtherCalls(t *caseRunner) {
	w := t.newWorker()
	msgs := w.sendAndReceive(5)
	ctx, cancel := context.WithCancel(t.ctx)
	cancel()
	forEachConcurrently(msgs, func(m *queue.Message) {
		if m == msgs[0] {
			err := callWithTimeout(t, "ack with a canceled context", callTimeout, func() error {
				return w.Ack(ctx, m)
			})
			if err != nil && !errors.Is(err, context.Canceled) {
				t.Errorf("got %v from the canceled ack, want nil or context.Canceled", err)
			}
			return
		}
		w.ack(m)
	})
	deadline := time.Now().Add(2 * (t.harness.VisibilityTimeout + t.harness.Resolution))
	for {
		redelivered, err := w.receive(t.ctx, 10, time.Until(deadline))
		if err != nil {
			return
		}
		for _, m := range redelivered {
			if m.ID != msgs[0].ID {
				t.Errorf("message %s was redelivered even though its ack succeeded", m.ID)
			}
			w.ack(m)
		}
	}
}

func testSettleDuringReceive(t *caseRunner) {
	w := t.newWorker()
	msgs := w.sendAndReceive(3)
	for _, m := range msgs {
		w.extendIfSupported(m) // The setup may have used up most of the visibility timeout.
	}
	next := w.receiveOneAsync()
	sleep(time.Second / 2) // let the Receive start waiting
	wantSuccess := func(what string, call func() error) {
		if err := callWithTimeout(t, what+" during a Receive", callTimeout, call); err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
	wantSuccess("ack", func() error { return w.Ack(t.ctx, msgs[0]) })
	if w.canExtend() {
		wantSuccess("extend", func() error { return w.Extend(t.ctx, msgs[2]) })
	}
	wantSuccess("nack", func() error { return w.Nack(t.ctx, msgs[1], 0) }) // Nack last, because it unblocks Receive.
	again := <-next
	if got := messageIDs(again); len(got) != 1 || got[0] != msgs[1].ID {
		t.Errorf("got %v from Receive, want %s, which was nacked", got, msgs[1].ID)
	}
	w.ack(append(again, msgs[2])...)
}

func testForeignMessageRejected(t *caseRunner) {
	w := t.newWorker()
	id := t.send("body")[0]
	for _, m := range []*queue.Message{{ID: "nobody"}, {ID: id}, {ID: id, Receipt: 1}, {ID: id, Receipt: "receipt"}} {
		if err := w.Ack(t.ctx, m); err == nil {
			t.Errorf("acking %s with invalid receipt %v succeeded, want an error", m.ID, m.Receipt)
		}
		if err := w.Nack(t.ctx, m, 0); err == nil {
			t.Errorf("nacking %s with invalid receipt %v succeeded, want an error", m.ID, m.Receipt)
		}
		if w.canExtend() && w.extend(m) == nil {
			t.Errorf("extending %s with invalid receipt %v succeeded, want an error", m.ID, m.Receipt)
		}
		if w.DeadLetter(t.ctx, m, queue.Settlement{Reason: "x"}) == nil {
			t.Errorf("dead-lettering %s with invalid receipt %v succeeded, want an error", m.ID, m.Receipt)
		}
		if _, err := w.Settle(t.ctx, m, queue.Settlement{Disposition: queue.Abandoned}); err == nil {
			t.Errorf("abandoning %s with invalid receipt %v succeeded, want an error", m.ID, m.Receipt)
		}
	}
	w.ack(w.receiveOne())
}

func testInvalidDisposition(t *caseRunner) {
	w, other := t.newWorkerPair()
	m := w.sendAndReceive(1)[0]
	for _, d := range []queue.Disposition{0, queue.Abandoned + 1} {
		if _, err := w.Settle(t.ctx, m, queue.Settlement{Disposition: d}); err == nil {
			t.Errorf("Settle accepted the invalid disposition %d", d)
		}
	}
	w.nack(m, 0)
	other.ack(other.receiveOne())
}

// notHeldCases checks late calls for a delivery that the worker no longer holds, because it was acked or nacked, or
// because the broker took the message back.
func notHeldCases() []contractCase {
	return []contractCase{
		{
			"taken away",
			"once another worker has the message, the stale delivery is no longer held and cannot affect that worker",
			testStaleDeliveryNotHeld,
		},
		{
			"acked not held",
			"an acked message is no longer held, and nacking it does not cause a redelivery",
			testAckedIsNotHeld,
		},
		{
			"nacked not held",
			"a nacked message is no longer held, so a later ack or nack has no effect",
			testNackedIsNotHeld,
		},
		{"revoked", "Revoked is closed soon after the broker revokes a message", testRevocationIsSignaled},
	}
}

func (r *caseRunner) wantNotHeld(what string, err error) {
	if !errors.Is(err, queue.ErrNotHeld) {
		r.Errorf("%s: got %v, want queue.ErrNotHeld", what, err)
	}
}

// wantNilOrNotHeld is like wantNotHeld but also accepts nil, because a broker may silently ignore a late call.
func (r *caseRunner) wantNilOrNotHeld(what string, err error) {
	if err != nil {
		r.wantNotHeld(what, err)
	}
}

func testStaleDeliveryNotHeld(t *caseRunner) {
	w, other := t.newCompetingWorkers()
	w.skipUnlessCanExtend()
	t.send("body")
	old := w.receiveOne()
	current := other.receiveOne() // blocks until the visibility timeout expires
	takenAt := time.Now()
	if !t.harness.FakeTime {
		// The first worker measures the timeout from when its response arrived, so it may not have seen it expire yet.
		sleep(t.harness.Resolution)
	}
	t.wantNotHeld("extend", w.extend(old))
	t.wantNotHeld("nack", w.Nack(t.ctx, old, 0))
	// A broker may either honor or silently ignore an ack for a stale delivery.
	t.wantNilOrNotHeld("ack", w.Ack(t.ctx, old))
	if left := t.harness.VisibilityTimeout - time.Since(takenAt) - t.harness.Resolution; left > 0 {
		w.wantNoMessageFor(left / 2)
	}
	other.ack(current)
	w.wantNoMessageFor(t.harness.VisibilityTimeout + t.harness.Resolution)
}

func testAckedIsNotHeld(t *caseRunner) {
	w := t.newWorker()
	t.send("body")
	m := w.receiveOne()
	w.ack(m)
	if w.canExtend() {
		t.wantNotHeld("extend", w.extend(m))
	}
	t.wantNilOrNotHeld("nack", w.Nack(t.ctx, m, 0))
	w.wantNoMessageFor(t.harness.VisibilityTimeout + t.harness.Resolution)
}

func testNackedIsNotHeld(t *caseRunner) {
	w := t.newWorker()
	t.send("body")
	m := w.receiveOne()
	before := time.Now()
	w.nack(m, 2*time.Second)
	if w.canExtend() {
		t.wantNotHeld("extend", w.extend(m))
	}
	t.wantNilOrNotHeld("nack", w.Nack(t.ctx, m, 0))
	t.wantNilOrNotHeld("ack", w.Ack(t.ctx, m))
	again := w.receiveOne()
	t.wantMinElapsed(before, 2*time.Second) // The late calls must not have changed the delay.
	w.ack(again)
}

func testRevocationIsSignaled(t *caseRunner) {
	t.skipUnless(t.queue.Revoke != nil, "the harness cannot revoke messages")
	w := t.newWorker()
	id := t.send("body")[0]
	m := w.receiveOne()
	if m.Revoked == nil {
		t.Fatalf("Revoked is nil even though the broker can revoke messages")
	}
	select {
	case <-m.Revoked:
		t.Fatalf("Revoked is closed even though the message is still held")
	default:
	}
	if err := t.queue.Revoke(t.ctx, m); err != nil {
		t.Fatalf("the harness failed to revoke the message: %v", err)
	}
	select {
	case <-m.Revoked:
	case <-time.After(callTimeout):
		t.Fatalf("Revoked is still open %v after the broker revoked the message", callTimeout)
	}
	if again := w.receiveOne(); again.ID != id {
		t.Errorf("got %s, want %s, which was revoked", again.ID, id)
	} else {
		w.ack(again)
	}
}

func deadLetterCases() []contractCase {
	return []contractCase{
		{
			"dead letter",
			"dead-lettering preserves the body, attributes, reason and identity, and removes the original message",
			testDeadLetter,
		},
		{
			"dead letter fails",
			"if a message cannot be copied to the dead-letter queue, Settle returns an error and keeps the message",
			testDeadLetterFails,
		},
		{
			"other queue's dead letter",
			"DeadLetterOf names the origin of another queue's dead letter, so that a worker does not run it",
			testOtherQueuesDeadLetter,
		},
		{
			"own dead letter",
			"DeadLetterOf is empty for a new message, and for a dead letter that was copied back to its own queue",
			testOwnDeadLetter,
		},
	}
}

func (r *caseRunner) newDeadLetterWorker() *sourceUnderTest {
	r.skipUnless(r.queue.DeadLetters != nil, "the source has no dead-letter queue")
	return r.newWorker()
}

func testDeadLetter(t *caseRunner) {
	w := t.newDeadLetterWorker()
	attrs := []queue.Attribute{
		{Name: "Idempotency-Key", Value: []byte("k")}, {Name: "Bytes", Value: []byte{0, 0xff}, Binary: true},
	}
	t.sendMessage(queue.Message{Body: []byte("ключ 鍵"), Attributes: attrs})
	m := w.receiveOne()
	settlement := queue.Settlement{
		Reason: deadletter.MalformedBody, Detail: "why", Identity: `{"key":"鍵"}`, Attempts: 3,
	}
	got := t.deadLetterOnlyMessage(w, m, settlement)
	got.Settlement.Disposition = 0 // A dead letter is not required to record its disposition.
	if string(got.Message.Body) != "ключ 鍵" || !reflect.DeepEqual(got.Settlement, settlement) {
		t.Errorf("got dead letter %q, %+v, want what was sent with %+v", got.Message.Body, got.Settlement, settlement)
	}
	for _, a := range attrs {
		t.wantAttribute(got.Message.Attributes, a)
	}
	w.wantNoMessageFor(t.harness.VisibilityTimeout + t.harness.Resolution)
}

// deadLetterOnlyMessage dead-letters m and returns the copy, which must be alone in the dead-letter queue.
func (r *caseRunner) deadLetterOnlyMessage(
	w *sourceUnderTest, m *queue.Message, settlement queue.Settlement,
) DeadLetter {
	err := w.callWithTimeout("dead letter", func(ctx context.Context) error { return w.DeadLetter(ctx, m, settlement) })
	if err != nil {
		r.Fatalf("dead letter: %v", err)
	}
	dead := r.listDeadLetters()
	if len(dead) != 1 {
		r.Fatalf("got %d dead letters, want 1", len(dead))
	}
	return dead[0]
}

func (r *caseRunner) listDeadLetters() []DeadLetter {
	dead, err := r.queue.DeadLetters(r.ctx)
	if err != nil {
		r.Fatalf("the harness cannot list dead letters: %v", err)
	}
	return dead
}

func testDeadLetterFails(t *caseRunner) {
	w := t.newDeadLetterWorker()
	t.skipUnless(t.queue.BreakDeadLetterQueue != nil, "the harness has no BreakDeadLetterQueue")
	id := t.send("body")[0]
	m := w.receiveOne()
	if err := t.queue.BreakDeadLetterQueue(t.ctx); err != nil {
		t.Fatalf("BreakDeadLetterQueue: %v", err)
	}
	err := w.callWithTimeout("dead letter", func(ctx context.Context) error {
		return w.DeadLetter(ctx, m, queue.Settlement{Reason: deadletter.MalformedBody})
	})
	if err == nil {
		t.Errorf("dead-lettering returned nil even though the dead-letter queue rejects all writes")
	}
	w.nack(m, 0)
	if again := w.receiveOne(); again.ID != id || string(again.Body) != "body" {
		t.Errorf("got %s with %q, want %s, which could not be dead-lettered", again.ID, again.Body, id)
	} else {
		w.ack(again)
	}
}

func testOtherQueuesDeadLetter(t *caseRunner) {
	const origin = "another-queue"
	w := t.newDeadLetterWorker()
	t.sendMessage(queue.Message{Body: []byte("body"), Attributes: []queue.Attribute{
		{Name: deadletter.AttributeReason, Value: []byte(deadletter.Exhausted)},
		{Name: deadletter.AttributeSource, Value: []byte(origin)},
	}})
	m := w.receiveOne()
	if m.DeadLetterOf != origin {
		t.Errorf("got DeadLetterOf %q, want %q; if a message has %s, and its %s names another queue, "+
			"set DeadLetterOf to that name", m.DeadLetterOf, origin, deadletter.AttributeReason,
			deadletter.AttributeSource)
	}
	w.ack(m)
}

func testOwnDeadLetter(t *caseRunner) {
	w := t.newDeadLetterWorker()
	m := w.sendAndReceive(1)[0]
	if m.DeadLetterOf != "" {
		t.Errorf("got DeadLetterOf %q for a new message, want it empty", m.DeadLetterOf)
	}
	dead := t.deadLetterOnlyMessage(w, m, queue.Settlement{Reason: deadletter.Exhausted})
	attrs := dead.Message.Attributes
	if _, ok, _ := dead.Message.Attribute(deadletter.AttributeReason); !ok { // The harness moved it to Settlement.
		attrs = append(attrs, queue.Attribute{Name: deadletter.AttributeReason, Value: []byte(deadletter.Exhausted)})
	}
	t.sendMessage(queue.Message{Body: dead.Message.Body, Attributes: attrs})
	m = w.receiveOne()
	if m.DeadLetterOf != "" {
		t.Errorf("got DeadLetterOf %q for the queue's own dead letter, want it empty", m.DeadLetterOf)
	}
	w.ack(m)
}
