package kafka

import (
	"context"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
)

// recordOf finds the delivery of a message, and refuses what this source did not hand out.
func (s *Source) recordOf(what string, m *consumer.Message) (*record, error) {
	r, ok := m.Receipt.(*record)
	if !ok || r == nil || r.part.source != s {
		return nil, fmt.Errorf("kafka: %s message %s: %w: this source did not hand it out", what, m.ID, consumer.ErrNotHeld)
	}
	return r, nil
}

// Ack implements [consumer.Source]. It makes no call: the position is committed soon, when all before it is done. An ack of a message whose
// partition was taken away is remembered for some minutes, in case the partition comes back.
func (s *Source) Ack(ctx context.Context, m *consumer.Message) error {
	r, err := s.recordOf("ack", m)
	if err != nil {
		return err
	}
	if r.isBatch() { // No handler has seen these records, so they must leave a trace.
		return s.DeadLetter(ctx, m, consumer.DeadLetter{Reason: consumer.ReasonMalformedBody, Detail: r.past.fault.Error()})
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case r.state == done:
		return nil
	case r.state != out:
		return fmt.Errorf("kafka: ack message %s: %w: it was handed back", m.ID, consumer.ErrNotHeld)
	case s.closed:
		return fmt.Errorf("kafka: ack message %s: %w", m.ID, errClosed)
	}
	s.finish(r)
	return nil
}

// finish: the record is done. Called with mu held.
func (s *Source) finish(r *record) {
	p := r.part
	s.takeBack(r, done)
	p.finished++
	if p.dirty = true; p.tracker.Done(r.offset) {
		p.movedAt = time.Now()
	}
	s.forget(r)
	if p.left {
		return
	}
	if l := r.line; l != nil {
		l.queue[0] = nil
		if l.queue = l.queue[1:]; len(l.queue) == 0 {
			delete(p.lines, l.key)
		} else {
			s.place(l.queue[0])
		}
	}
	if len(p.late) > 0 {
		s.catchUp(p)
	}
}

// takeBack ends a delivery.
func (s *Source) takeBack(r *record, to state) {
	if r.state == out {
		r.part.out = r.part.out.without(r)
		signal(s.settled)
	}
	r.state = to
}

// Nack implements [consumer.Source]. The message waits in memory, and all of its key behind it. If it is to wait for longer than
// Config.ParkFor, or if too many do, it goes to the Retry topic instead, if there is one; if that fails it waits in memory all the same.
func (s *Source) Nack(ctx context.Context, m *consumer.Message, delay time.Duration) error {
	r, err := s.recordOf("hand back", m)
	if err != nil {
		return err
	}
	if s.goesToRetry(r, delay) {
		if err := s.copyToRetry(ctx, r, m, delay); err == nil {
			return nil
		} else if ctx.Err() == nil {
			s.cfg.Logger.WarnContext(ctx, "a message could not be copied to the Retry topic; it waits in memory", "topic", s.cfg.Retry, "message_id", m.ID, "err", err)
		}
	}
	return s.park(r, m, delay)
}

// leftFor is how long a message stays away whose outcome could not be written, or belongs to somebody else.
const leftFor = 30 * time.Second

// Leave implements [consumer.Leaver]: a position cannot pass the message, so it comes again after half a minute.
func (s *Source) Leave(_ context.Context, m *consumer.Message) error {
	r, err := s.recordOf("leave", m)
	if err != nil {
		return err
	}
	return s.park(r, m, leftFor)
}

func (s *Source) park(r *record, m *consumer.Message, delay time.Duration) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case r.state != out:
		return fmt.Errorf("kafka: hand back message %s: %w: it was settled before", m.ID, consumer.ErrNotHeld)
	case s.closed:
		return fmt.Errorf("kafka: hand back message %s: %w", m.ID, errClosed)
	}
	s.takeBack(r, returned)
	due := time.Now().Add(max(delay, 0))
	// Only the delay after a failed attempt is committed. Other early deliveries run no handler.
	if delay > 0 && m.Back.Reason == dedupe.StateReleased.String() {
		r.part.delays, r.part.dirty = r.part.delays.With(r.offset, due), true
	}
	if r.isBatch() {
		r.part.fault = r.past.fault
	}
	if r.part.left { // its next owner has it
		s.forget(r)
		return nil
	}
	again := &record{content: r.content, receives: r.receives, part: r.part, line: r.line, due: due}
	if r.line != nil {
		r.line.queue[0] = again
	}
	s.place(again)
	return nil
}
