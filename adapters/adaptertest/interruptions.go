package adaptertest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// These conformance tests check that a queue.Source does not lose messages when its calls are canceled, for example
// during shutdown, or when its process dies. An offset-based source such as Kafka commits acks asynchronously, so it
// may redeliver acked messages after a crash.

func cancellationCases() []contractCase {
	return []contractCase{
		{
			"canceled calls",
			"every call returns promptly when its context is canceled, without losing the message",
			testCanceledCalls,
		},
		{
			"canceled metadata calls", "Check and MaxRedeliveryAge return promptly when their context is canceled",
			testCanceledMetadataCalls,
		},
	}
}

func testCanceledCalls(t *caseRunner) {
	w := t.newWorker()
	msgs := w.sendAndReceive(5) // one message for each canceled call
	_ = w.callWithCanceledContext("ack", msgs[0], w.Ack)
	_ = w.callWithCanceledContext("nack", msgs[1], func(ctx context.Context, m *queue.Message) error {
		return w.Nack(ctx, m, 0)
	})
	if w.canExtend() {
		_ = w.callWithCanceledContext("extend", msgs[2], w.Extend)
	}
	_ = w.callWithCanceledContext("abandon", msgs[3], w.Abandon)
	dlqErr := errors.New("the source has no dead-letter queue")
	if t.queue.DeadLetters != nil {
		dlqErr = w.callWithCanceledContext("dead letter", msgs[4], func(ctx context.Context, m *queue.Message) error {
			return w.DeadLetter(ctx, m, queue.Settlement{Reason: deadletter.Permanent})
		})
	}
	w.close()
	want := map[string]bool{}
	for _, m := range msgs {
		want[m.ID] = true
	}
	delete(want, msgs[0].ID) // the canceled ack may or may not have taken effect
	if t.queue.DeadLetters != nil && t.isDeadLettered(msgs[4]) {
		delete(want, msgs[4].ID)
	} else if dlqErr == nil {
		t.Errorf("a canceled dead-letter call returned nil, but wrote no dead letter")
	}
	t.wantRedelivered(want)
}

func (r *caseRunner) wantRedelivered(want map[string]bool) {
	other := r.newWorker()
	for deadline := time.Now().Add(r.harness.VisibilityTimeout + brokerDelayTolerance); len(want) > 0; {
		msgs, err := other.receive(r.ctx, 10, time.Until(deadline))
		if err != nil {
			r.Errorf("%v was lost after a canceled call", slices.Sorted(maps.Keys(want)))
			return
		}
		for _, m := range msgs {
			delete(want, m.ID)
		}
		other.ack(msgs...)
	}
}

// callWithCanceledContext makes a call with a canceled context. The call may still take effect.
func (s *sourceUnderTest) callWithCanceledContext(
	what string, m *queue.Message, call func(context.Context, *queue.Message) error,
) error {
	s.extendIfSupported(m) // The earlier calls may have used up most of the visibility timeout.
	ctx, cancel := context.WithCancel(s.t.ctx)
	cancel()
	err := callWithTimeout(s.t, what+" with a canceled context", callTimeout, func() error { return call(ctx, m) })
	if err != nil && !errors.Is(err, context.Canceled) {
		s.t.Errorf("got %v from the canceled %s, want nil or context.Canceled", err, what)
	}
	return err
}

func (r *caseRunner) isDeadLettered(m *queue.Message) bool {
	isCopy := func(d DeadLetter) bool { return bytes.Equal(d.Message.Body, m.Body) }
	return slices.ContainsFunc(r.listDeadLetters(), isCopy)
}

func testCanceledMetadataCalls(t *caseRunner) {
	w := t.newWorker()
	caps := w.Describe()
	hasCheck, hasMaxAge := caps.Check != nil, caps.MaxRedeliveryAge != nil
	t.skipUnless(hasCheck || hasMaxAge, "the source has neither Check nor MaxRedeliveryAge")
	ctx, cancel := context.WithCancel(t.ctx)
	cancel()
	wantReturn := func(what string, call func() error) { // The call may succeed, because its result may be cached.
		_ = callWithTimeout(t, what+" with a canceled context", callTimeout, call)
	}
	if hasCheck {
		wantReturn("check", func() error { return caps.Check(ctx) })
	}
	if hasMaxAge {
		wantReturn("max redelivery", func() error {
			_, err := caps.MaxRedeliveryAge(ctx)
			return err
		})
	}
}

func crashCases() []contractCase {
	return []contractCase{
		{
			"crash",
			"after a crash, exactly the unacked messages are redelivered, regardless of ack order",
			testCrashLosesNothing,
		},
		{"crash with acks", "a successful ack survives an immediate crash", testCrashAfterAcks},
		{
			"crash in receive",
			"if a process dies in Receive, other workers get its messages within the visibility timeout",
			testCrashInReceive,
		},
	}
}

// crash simulates a process crash by stopping the worker without calling Close.
func (s *sourceUnderTest) crash() {
	s.stopped = true
	if s.t.queue.Crash == nil {
		return
	}
	if err := s.t.queue.Crash(s.t.ctx, s.Source); err != nil {
		s.t.Fatalf("the harness cannot crash a source: %v", err)
	}
}

func testCrashLosesNothing(t *caseRunner) {
	w := t.newWorker()
	sent := make([]string, 0, 8)
	for i := range cap(sent) {
		sent = append(sent, t.send(fmt.Sprint("body ", i))...)
	}
	unacked := map[string]bool{}
	for _, m := range w.receiveN(len(sent)) {
		unacked[m.ID] = true
		if m.ID == sent[6] || m.ID == sent[1] || m.ID == sent[4] {
			w.ack(m)
			delete(unacked, m.ID)
		}
	}
	w.crash()
	redelivered := map[string]int{}
	for _, id := range t.newWorker().drainRedelivered(len(unacked)) {
		redelivered[id]++
	}
	for _, id := range sent {
		switch {
		case unacked[id] && redelivered[id] == 0:
			t.Errorf("message %s was lost: it was unacked at the time of the crash and was not redelivered", id)
		case !unacked[id] && redelivered[id] > 0 && !t.harness.OffsetBased:
			t.Errorf("message %s was redelivered even though it was acked", id)
		case redelivered[id] > 1:
			t.Errorf("message %s was redelivered %d times, want at most once", id, redelivered[id])
		}
	}
}

// drainRedelivered receives and acks the expected messages, and then waits briefly for unexpected ones.
func (s *sourceUnderTest) drainRedelivered(expected int) (ids []string) {
	deadline := time.Now().Add(s.t.harness.VisibilityTimeout + brokerDelayTolerance)
	for {
		if len(ids) == expected {
			deadline = time.Now().Add(2 * time.Second)
		}
		msgs, err := s.receive(s.t.ctx, 10, time.Until(deadline))
		if err != nil {
			return ids
		}
		for _, m := range msgs {
			ids = append(ids, m.ID)
		}
		s.ack(msgs...)
	}
}

func testCrashAfterAcks(t *caseRunner) {
	t.skipUnless(!t.harness.OffsetBased, "the source commits acks asynchronously")
	w := t.newWorker()
	w.ack(w.sendAndReceive(3)...)
	w.crash()
	t.newWorker().wantNoMessageFor(t.harness.VisibilityTimeout + 2*t.harness.Resolution)
}

func testCrashInReceive(t *caseRunner) {
	t.skipUnless(t.queue.Crash != nil, "the harness cannot crash a source in the middle of a call")
	w := t.newWorker()
	done := make(chan struct{})
	go func() {
		defer close(done)
		// Discard the result, because the simulated process dies before it can see it.
		_, _ = w.receive(t.ctx, 10, t.harness.VisibilityTimeout+brokerDelayTolerance)
	}()
	sleep(time.Second)
	sent := t.send("first")
	sleep(time.Second / 10) // give the broker time to start delivering the first message
	sent = append(sent, t.send("second")...)
	w.crash()
	redelivered := map[string]bool{}
	for _, id := range t.newWorker().drainRedelivered(len(sent)) {
		redelivered[id] = true
	}
	for _, id := range sent {
		if !redelivered[id] {
			t.Errorf("message %s, which was sent just before the crash, was lost", id)
		}
	}
	<-done
}
