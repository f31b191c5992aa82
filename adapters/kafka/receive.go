package kafka

import (
	"container/heap"
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/queue"
)

// Receive implements [queue.Source]. The first call joins the group. Ordered records are delivered one at a time.
func (s *Source) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	s.asking.Add(1)
	defer s.asking.Add(-1)
	for {
		if err := ctx.Err(); err != nil {
			return nil, fmt.Errorf("kafka: receive: %w", err)
		}
		if err := s.join(ctx); err != nil {
			return nil, err
		}
		got, next, err := s.take(max(limit, 1))
		if err != nil {
			return nil, err
		}
		if len(got) > 0 {
			msgs := make([]*queue.Message, len(got))
			for i, r := range got {
				msgs[i] = r.message()
			}
			return msgs, nil
		}
		s.await(ctx, next)
	}
}

// join joins the group and starts polling in the background.
func (s *Source) join(ctx context.Context) error {
	s.mu.Lock()
	joined := s.client != nil || s.closed
	s.mu.Unlock()
	if joined {
		return nil
	}
	// The maps in commits need the topics' ids.
	if _, err := s.known(ctx); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil
	}
	client, err := kgo.NewClient(s.groupOptions()...)
	if err != nil {
		return fmt.Errorf("kafka: group %s: %w: %w", s.cfg.Group, queue.ErrSetup, err)
	}
	s.cfg.Logger.InfoContext(ctx, "joining the group; "+
		"after a crash, partitions are assigned once the dead worker's session ends",
		"group", s.cfg.Group, "topics", s.topics)
	life, end := context.WithCancel(context.WithoutCancel(ctx))
	s.client, s.ends = client, end
	s.joinedIDs = s.facts.ids
	s.tasks.Go(func() { s.poll(life) })
	s.tasks.Go(func() { s.tick(life) })
	s.tasks.Go(func() { s.learnEnds(life) })
	return nil
}

// take returns the ready records, or else the time at which the next one is due.
func (s *Source) take(limit int) (got []*record, next time.Time, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, next, fmt.Errorf("kafka: receive: %w", errClosed)
	}
	now := time.Now()
	s.askedAt = now
	for len(s.parked) > 0 && !s.parked[0].due.After(now) {
		s.ready.push(heap.Pop(&s.parked).(*record)) //nolint:forcetypeassert // nothing else is pushed
	}
	got = make([]*record, min(limit, s.ready.size()))
	for i := range got {
		r := s.ready.pop()
		r.state = out
		r.receives++
		r.part.out = r.part.out.with(r)
		got[i] = r
	}
	if len(got) == 0 {
		err, s.fault = s.fault, nil
	}
	if len(s.parked) > 0 {
		next = s.parked[0].due
	}
	return got, next, err
}

// await returns when take may have something.
func (s *Source) await(ctx context.Context, next time.Time) {
	var due <-chan time.Time
	if !next.IsZero() {
		t := time.NewTimer(time.Until(next))
		defer t.Stop()
		due = t.C
	}
	select {
	case <-s.wake:
	case <-due:
	case <-s.closing:
	case <-ctx.Done():
	}
}
