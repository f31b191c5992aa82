package kafka

import (
	"context"
	"fmt"
	"time"
)

// This file finds the states in which the client never reads a partition again, although the broker would let it.

const (
	// offsetTries is how often in a row the source joins its group again because a committed offset was refused.
	// Each try stops all its partitions, so a lasting refusal must not go on costing them.
	offsetTries = 5
	// droppedFor is how long a partition stays without its offset before the source asks for a restart.
	// A rebalance may bring the offset meanwhile, and the other partitions get time to work between restarts.
	droppedFor = 5 * time.Minute
)

// rejoinIfRefusedLocked returns the error that makes the client join again. It is the only way to repeat the
// question, because the client drops a partition whose offset was refused. refusal is nil if all offsets came.
func (s *Source) rejoinIfRefusedLocked(refusal error) error {
	if refusal == nil {
		s.offsetRefusals = 0
		return nil
	}
	s.offsetRefusals++
	if s.offsetRefusals > offsetTries {
		return nil
	}
	return refusal
}

// noticeRecreation asks whether a topic has another id than when the source joined. The client keeps the old id for
// ever. A fetch alone cannot tell that from a deleted topic, or from a broker that has not heard of the topic yet.
func (s *Source) noticeRecreation(ctx context.Context) {
	s.mu.Lock()
	suspect := s.idRefused
	s.idRefused = false
	s.mu.Unlock()
	if !suspect {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	now, err := s.ask(ctx)
	if err != nil {
		return // The next refused fetch asks again.
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, topic := range s.consumed() {
		before, id, unknown := s.joinedIDs[topic], now.ids[topic], [16]byte{}
		if before != unknown && id != unknown && id != before {
			s.recreated = fmt.Errorf("kafka: the topic %s was recreated, and only a new process reads it", topic)
		}
	}
}

// stuck is [queue.Traits].Stuck.
func (s *Source) stuck() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.parts {
		// A partition that has its offset may wait for a batch's stub. That ends by itself, and not by a restart.
		dropped := p.fault != nil && p.tracker == nil
		if dropped && time.Since(p.assignedAt) >= droppedFor {
			return fmt.Errorf("kafka: read %s: %w", p, p.fault)
		}
	}
	return s.recreated
}
