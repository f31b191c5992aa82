package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// If the broker returns an error for one partition in an OffsetFetch, the franz-go client drops the partition and never
// asks again.
// A new join would make it ask, but would stop the member's other partitions and rebalance the whole group.
// So the source keeps such a partition paused, and asks for its offset itself.

// pausePartitionsLackingOffset adds the dropped partitions to those that the client starts, and pauses them.
// It runs after onFetchedOffsets.
func (s *Source) pausePartitionsLackingOffset(
	_ context.Context, starts map[string]map[int32]kgo.Offset,
) (map[string]map[int32]kgo.Offset, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for tp, p := range s.partitions {
		if _, ok := starts[tp.topic][tp.partition]; ok || p.tracker != nil || p.lacksOffset || p.revoked {
			continue
		}
		p.lacksOffset = true
		s.client.PauseFetchPartitions(addToTopicMap(nil, tp))
		if starts[tp.topic] == nil {
			starts[tp.topic] = map[int32]kgo.Offset{}
		}
		starts[tp.topic][tp.partition] = kgo.NewOffset().AtStart() // This stays if the group has no commit.
	}
	return starts, nil
}

// fetchMissingOffsets asks for the offsets that were rejected, and starts the partitions that get theirs.
func (s *Source) fetchMissingOffsets(ctx context.Context) {
	for _, p := range s.assignedPartitions() {
		req := s.missingOffsetRequest(p)
		if req == nil {
			continue
		}
		resp, err := req.RequestWith(ctx, s.client)
		if err != nil || len(resp.Groups) != 1 || resp.Groups[0].ErrorCode != 0 {
			continue // The partition's error stays in the worker's health.
		}
		for _, t := range resp.Groups[0].Topics {
			for _, commit := range t.Partitions {
				if commit.Partition == p.partition && commit.ErrorCode == 0 {
					s.resumeAtCommittedOffset(ctx, p, commit)
				}
			}
		}
	}
}

// missingOffsetRequest returns nil if the partition lacks no offset. The request names the partition, because a
// response about the whole group would omit a rejected topic, as if it had no commit.
func (s *Source) missingOffsetRequest(p *assignedPartition) *kmsg.OffsetFetchRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !p.lacksOffset {
		return nil
	}
	group := kmsg.NewOffsetFetchRequestGroup()
	group.Group = s.cfg.Group
	group.Topics = []kmsg.OffsetFetchRequestGroupTopic{
		{Topic: p.topic, TopicID: p.topicID, Partitions: []int32{p.partition}},
	}
	req := kmsg.NewPtrOffsetFetchRequest()
	req.RequireStable = true
	req.Groups = append(req.Groups, group)
	return req
}

func (s *Source) resumeAtCommittedOffset(
	ctx context.Context, p *assignedPartition, commit kmsg.OffsetFetchResponseGroupTopicPartition,
) {
	at, ok := s.validateOffsetEpoch(ctx, p, kgo.EpochOffset{Epoch: commit.LeaderEpoch, Offset: commit.Offset})
	if !ok {
		return
	}
	s.pauseMu.Lock() // The partition must not change its owner meanwhile.
	defer s.pauseMu.Unlock()
	s.mu.Lock()
	if p.revoked {
		s.mu.Unlock()
		return
	}
	p.lacksOffset = false
	s.initOffsetTracker(p.topicPartition, commit.ErrorCode, commit.Offset, commit.Metadata)
	s.mu.Unlock()
	if at.Offset >= 0 {
		s.client.SetOffsets(map[string]map[int32]kgo.EpochOffset{p.topic: {p.partition: at}})
	}
	s.client.ResumeFetchPartitions(addToTopicMap(nil, p.topicPartition))
}

// validateOffsetEpoch moves a committed offset back if a later leader has replaced the records before it.
// The client does that only for the offsets that it has fetched itself.
func (s *Source) validateOffsetEpoch(
	ctx context.Context, p *assignedPartition, at kgo.EpochOffset,
) (_ kgo.EpochOffset, ok bool) {
	if at.Offset < 0 || at.Epoch < 0 {
		return at, true
	}
	var req kadm.OffsetForLeaderEpochRequest
	req.Add(p.topic, p.partition, at.Epoch)
	ends, err := kadm.NewClient(s.producer.client).OffsetForLeaderEpoch(ctx, req)
	end, found := ends[p.topic][p.partition]
	if err != nil || !found || end.Err != nil {
		return at, false
	}
	if 0 <= end.EndOffset && end.EndOffset < at.Offset {
		return kgo.EpochOffset{Epoch: end.LeaderEpoch, Offset: end.EndOffset}, true
	}
	return at, true
}
