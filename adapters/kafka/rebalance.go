package kafka

import (
	"cmp"
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/internal/offsets"
)

// The client calls these callbacks one at a time, and does not poll meanwhile.

func (s *Source) assigned(ctx context.Context, _ *kgo.Client, added map[string][]int32) {
	if len(added) > 0 {
		s.cfg.Logger.InfoContext(ctx, "partitions assigned", "group", s.cfg.Group, "partitions", added)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for topic, partitions := range added {
		for _, n := range partitions {
			tp := topicPartition{topic, n}
			if old := s.parts[tp]; old != nil {
				s.leave(old)
			}
			s.parts[tp] = s.newPartition(tp)
		}
	}
}

// fetchedOffsets runs before the first record of a new assignment arrives.
func (s *Source) fetchedOffsets(_ context.Context, _ *kgo.Client, resp *kmsg.OffsetFetchResponse) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var refusal error
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			s.begin(topicPartition{t.Topic, p.Partition}, p.ErrorCode, p.Offset, p.Metadata)
			refusal = cmp.Or(refusal, kerr.ErrorForCode(p.ErrorCode))
		}
	}
	for _, g := range resp.Groups {
		for _, t := range g.Topics {
			for _, p := range t.Partitions {
				s.begin(topicPartition{t.Topic, p.Partition}, p.ErrorCode, p.Offset, p.Metadata)
				refusal = cmp.Or(refusal, kerr.ErrorForCode(p.ErrorCode))
			}
		}
	}
	return s.rejoinIfRefusedLocked(refusal)
}

// begin starts a partition's tracker from the committed map, and from this process's memory of a recent assignment.
func (s *Source) begin(tp topicPartition, errorCode int16, committed int64, metadata *string) {
	p := s.parts[tp]
	if p == nil || p.tracker != nil || errorCode != 0 {
		return
	}
	var known *offsets.Map
	if metadata != nil {
		known, p.inherited = offsets.Decode(*metadata, p.topicID, committed)
	}
	if old := s.warm[tp]; old != nil {
		if old.topicID == p.topicID && old.tracker != nil {
			known = offsets.Merge(old.tracker.Kept(), known)
		}
		delete(s.warm, tp)
	}
	p.tracker, p.committed, p.fault = offsets.New(committed, known), committed, nil
}

// revoked hands unstarted messages over, waits a while for running handlers, and commits a last time.
// Slower handlers go on under their leases, because cancelling them would leave their outcomes unknown.
func (s *Source) revoked(ctx context.Context, client *kgo.Client, taken map[string][]int32) {
	parts := s.release(client, taken)
	if len(parts) == 0 {
		return
	}
	s.awaitRunning(parts)
	s.committing.take()
	defer s.committing.give()
	s.commit(ctx, parts, true)
	s.end(parts)
}

// lost drops partitions without a commit, because another member may already own them.
func (s *Source) lost(_ context.Context, client *kgo.Client, taken map[string][]int32) {
	parts := s.release(client, taken)
	s.committing.take() // the broker refuses a commit in flight, and no other may follow
	defer s.committing.give()
	s.end(parts)
}

// release stops reading partitions and gives up their unstarted records.
func (s *Source) release(client *kgo.Client, taken map[string][]int32) (parts []*partition) {
	s.toggling.take()
	defer s.toggling.give()
	s.mu.Lock()
	for topic, partitions := range taken {
		for _, n := range partitions {
			if p := s.parts[topicPartition{topic, n}]; p != nil {
				s.leave(p)
				parts = append(parts, p)
			}
		}
	}
	s.mu.Unlock()
	if len(parts) > 0 {
		client.ResumeFetchPartitions(taken) // a pause outlives the assignment
	}
	return parts
}

// leave marks a partition as revoked. The caller holds mu.
func (s *Source) leave(p *partition) {
	if p.left {
		return
	}
	p.left = true
	close(p.gone)
	s.held = s.held.less(p.held.less(p.out)) // running records stay in memory until they finish
	p.held = p.out
	p.late, p.lines, p.endedAt = nil, nil, time.Now()
	s.ready.drop(p)
	s.parked.drop(p)
	signal(s.room)
}

// awaitRunning waits up to [Source.drain] for the partitions' handlers.
// A closing source does not wait, because its consumer has drained already.
func (s *Source) awaitRunning(parts []*partition) {
	t := time.NewTimer(s.drain())
	defer t.Stop()
	for s.running(parts) > 0 {
		select {
		case <-s.settled:
		case <-s.closing:
			return
		case <-t.C:
			s.cfg.Logger.Warn("partitions were taken away while handlers run; "+
				"they go on, and their outcomes are recorded", "handlers", s.running(parts),
				"partitions", len(parts))
			return
		}
	}
}

func (s *Source) running(parts []*partition) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range parts {
		n += p.out.records
	}
	return n
}

const longestDrain = 10 * time.Second

// drain stays well below the rebalance timeout, after which the broker removes the member from its group.
func (s *Source) drain() time.Duration {
	if s.drainFor > 0 {
		return s.drainFor
	}
	if limit, ok := s.client.OptValue(kgo.RebalanceTimeout).(time.Duration); ok {
		return min(limit/4, longestDrain)
	}
	return longestDrain
}

// end stops all further commits for the partitions.
func (s *Source) end(parts []*partition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range parts {
		if s.parts[p.topicPartition] == p {
			delete(s.parts, p.topicPartition)
			s.warm[p.topicPartition] = p
		}
	}
}

// keepWarm is how long the source remembers a revoked partition's acks. Most partitions return after a broker restart.
const keepWarm = 5 * time.Minute

func (s *Source) cool(now time.Time) {
	for tp, p := range s.warm {
		if now.Sub(p.endedAt) > keepWarm {
			delete(s.warm, tp)
		}
	}
}
