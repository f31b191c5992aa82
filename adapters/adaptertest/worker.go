package adaptertest

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// A sourceUnderTest wraps a source with assertion helpers.
type sourceUnderTest struct {
	queue.Source

	t       *caseRunner
	stopped bool // whether the source has been closed or has crashed
}

// newWorker opens a source that is closed automatically when the test case finishes.
func (r *caseRunner) newWorker() *sourceUnderTest {
	s, err := r.queue.Open(r.ctx)
	if err != nil || s == nil {
		r.Fatalf("the harness cannot open a source: %v", err)
	}
	w := &sourceUnderTest{Source: s, t: r}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.workers = append(r.workers, w)
	return w
}

// newWorkerPair returns two competing workers if the source has a visibility timeout. Otherwise it returns the same
// worker twice, because a second worker might not be assigned any part of the queue.
func (r *caseRunner) newWorkerPair() (w, other *sourceUnderTest) {
	w = r.newWorker()
	if !w.canExtend() {
		return w, w
	}
	return w, r.newWorker()
}

// newCompetingWorkers returns two workers, or skips the test case if they cannot compete for messages.
func (r *caseRunner) newCompetingWorkers() (w, other *sourceUnderTest) {
	w, other = r.newWorkerPair()
	r.skipUnless(w != other, "the source has no visibility timeout, so workers do not compete for individual messages")
	return w, other
}

func (r *caseRunner) closeAllSources() {
	for _, w := range r.workers {
		if !w.stopped {
			w.close()
		}
	}
}

type receiveResult struct {
	msgs []*queue.Message
	err  error
}

// receive calls Receive with a timeout of d and fails the test case if the call hangs.
func (s *sourceUnderTest) receive(ctx context.Context, limit int, d time.Duration) ([]*queue.Message, error) {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	r := callWithTimeout(s.t, "receive", d+callTimeout, func() receiveResult {
		msgs, err := s.Receive(ctx, limit)
		return receiveResult{msgs, err}
	})
	if len(r.msgs) == 0 && r.err == nil {
		s.t.Fatalf("receive returned neither messages nor an error")
	}
	return r.msgs, r.err
}

// receiveN calls Receive until it has n messages, and fails the test case if they do not arrive in time.
func (s *sourceUnderTest) receiveN(n int) []*queue.Message {
	return s.receiveNWithin(n, s.t.harness.VisibilityTimeout+brokerDelayTolerance)
}

func (s *sourceUnderTest) receiveOne() *queue.Message { return s.receiveN(1)[0] }

func (s *sourceUnderTest) receiveNWithin(n int, d time.Duration) []*queue.Message {
	deadline := time.Now().Add(d)
	var got []*queue.Message
	for len(got) < n {
		msgs, err := s.receive(s.t.ctx, n-len(got), time.Until(deadline))
		if err != nil {
			s.t.Fatalf("got %d messages and %v, want %d messages within %v", len(got), err, n, d)
		}
		got = append(got, msgs...)
	}
	return got
}

// receiveOneAsync receives one message in the background. The channel yields no message if Receive fails.
func (s *sourceUnderTest) receiveOneAsync() <-chan []*queue.Message {
	got := make(chan []*queue.Message, 1)
	go func() {
		defer close(got)
		msgs, err := s.receive(s.t.ctx, 1, s.t.harness.VisibilityTimeout+brokerDelayTolerance)
		if err != nil {
			s.t.Errorf("receive: %v", err)
		}
		got <- msgs
	}()
	return got
}

// wantNoMessageFor fails the test case if a message arrives within d.
func (s *sourceUnderTest) wantNoMessageFor(d time.Duration) {
	msgs, err := s.receive(s.t.ctx, 10, d)
	if len(msgs) > 0 || !errors.Is(err, context.DeadlineExceeded) {
		s.t.Fatalf("got messages %v and %v, want none for %v", messageIDs(msgs), err, d)
	}
}

// wantNoMessageUntil is like wantNoMessageFor but takes a deadline. It does nothing if the deadline has already passed,
// which can happen on a slow machine.
func (s *sourceUnderTest) wantNoMessageUntil(deadline time.Time) {
	if d := time.Until(deadline); d > 0 {
		s.wantNoMessageFor(d)
	}
}

func (s *sourceUnderTest) ack(msgs ...*queue.Message) {
	for _, m := range msgs {
		if err := s.callWithTimeout("ack", func(ctx context.Context) error { return s.Ack(ctx, m) }); err != nil {
			s.t.Errorf("ack: %v", err)
		}
	}
}

func (s *sourceUnderTest) nack(m *queue.Message, delay time.Duration) {
	if err := s.callWithTimeout("nack", func(ctx context.Context) error { return s.Nack(ctx, m, delay) }); err != nil {
		s.t.Errorf("nack: %v", err)
	}
}

// callWithTimeout runs f and fails the test case if f hangs.
func (s *sourceUnderTest) callWithTimeout(what string, f func(context.Context) error) error {
	return callWithTimeout(s.t, what, brokerDelayTolerance, func() error { return f(s.t.ctx) })
}

// canExtend reports whether the source has a visibility timeout. Workers never call Extend on a source without one.
func (s *sourceUnderTest) canExtend() bool { return s.Describe().VisibilityTimeout > 0 }

// skipUnlessCanExtend skips the test case if the source has no visibility timeout.
func (s *sourceUnderTest) skipUnlessCanExtend() {
	s.t.skipUnless(s.canExtend(), "the source has no visibility timeout")
}

// extendIfSupported extends m's visibility timeout, if the source has one.
func (s *sourceUnderTest) extendIfSupported(m *queue.Message) {
	if s.canExtend() {
		if err := s.extend(m); err != nil {
			s.t.Fatalf("extend: %v", err)
		}
	}
}

// startHeartbeat keeps extending m's visibility timeout until stop is called, so that m is not redelivered in the
// middle of a test case when the broker is slow.
func (s *sourceUnderTest) startHeartbeat(m *queue.Message) (stop func()) {
	if !s.canExtend() {
		return func() {}
	}
	ctx, cancel := context.WithCancel(s.t.ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		tick := time.NewTicker(s.t.harness.VisibilityTimeout / 4)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
			if err := s.extend(m); err != nil && ctx.Err() == nil {
				s.t.Errorf("extend: %v", err)
				return
			}
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

func (s *sourceUnderTest) close() {
	s.stopped = true
	if err := callWithTimeout(s.t, "close", brokerDelayTolerance+s.t.harness.MaxPollTime, func() error {
		return s.Close(s.t.ctx)
	}); err != nil {
		s.t.Errorf("close: %v", err)
	}
}

func messageIDs(msgs []*queue.Message) []string {
	out := make([]string, 0, len(msgs))
	for _, m := range msgs {
		out = append(out, m.ID)
	}
	return out
}

func (s *sourceUnderTest) extend(m *queue.Message) error {
	return s.callWithTimeout("extend", func(ctx context.Context) error { return s.Extend(ctx, m) })
}

// Ack calls Settle with queue.Acked.
func (s *sourceUnderTest) Ack(ctx context.Context, m *queue.Message) error {
	_, err := s.Settle(ctx, m, queue.Settlement{Disposition: queue.Acked})
	return err
}

// Nack calls Settle with queue.Nacked and the given delay.
func (s *sourceUnderTest) Nack(ctx context.Context, m *queue.Message, delay time.Duration) error {
	_, err := s.Settle(ctx, m, queue.Settlement{Disposition: queue.Nacked, Delay: delay})
	return err
}

// DeadLetter calls Settle with queue.DeadLettered and the details in settlement.
func (s *sourceUnderTest) DeadLetter(ctx context.Context, m *queue.Message, settlement queue.Settlement) error {
	settlement.Disposition = queue.DeadLettered
	_, err := s.Settle(ctx, m, settlement)
	return err
}

// Abandon calls Settle with queue.Abandoned.
func (s *sourceUnderTest) Abandon(ctx context.Context, m *queue.Message) error {
	_, err := s.Settle(ctx, m, queue.Settlement{Disposition: queue.Abandoned})
	return err
}
