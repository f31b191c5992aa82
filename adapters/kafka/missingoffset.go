package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// If an OffsetFetch response contains an error for one partition, the franz-go client drops that partition and never
// retries. Rejoining the group would trigger another OffsetFetch, but it would also interrupt the member's other
// partitions and rebalance the whole group. Instead, the source keeps the partition paused and fetches the offset
// itself.

// pausePartitionsLackingOffset adds the partitions whose committed offset could not be fetched back to starts, so that
// the client does not drop them, and pauses them. It runs after onFetchedOffsets.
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
		starts[tp.topic][tp.partition] = kgo.NewOffset().AtStart() // replaced later if there is a committed offset
	}
	return starts, nil
}

// fetchMissingOffsets retries the offset fetches that failed and resumes each partition whose fetch succeeds.
func (s *Source) fetchMissingOffsets(ctx context.Context) {
	for _, p := range s.assignedPartitions() {
		req := s.missingOffsetRequest(p)
		if req == nil {
			continue
		}
		resp, err := req.RequestWith(ctx, s.client)
		if err != nil || len(resp.Groups) != 1 || resp.Groups[0].ErrorCode != 0 {
			continue // The worker's health status keeps reporting the partition's error.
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

// missingOffsetRequest returns a request for the committed offset of p, or nil if the offset is not missing. The
// request lists the partition explicitly, because a response for the whole group silently omits a rejected topic, which
// would look as if nothing had been committed.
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
	pos, ok := s.validateOffsetEpoch(ctx, p, kgo.EpochOffset{Epoch: commit.LeaderEpoch, Offset: commit.Offset})
	if !ok {
		return
	}
	s.pauseMu.Lock() // Prevent the partition from being revoked concurrently.
	defer s.pauseMu.Unlock()
	s.mu.Lock()
	if p.revoked {
		s.mu.Unlock()
		return
	}
	p.lacksOffset = false
	s.initOffsetTracker(p.topicPartition, commit.ErrorCode, commit.Offset, commit.Metadata)
	s.mu.Unlock()
	if pos.Offset >= 0 {
		s.client.SetOffsets(map[string]map[int32]kgo.EpochOffset{p.topic: {p.partition: pos}})
	}
	s.client.ResumeFetchPartitions(addToTopicMap(nil, p.topicPartition))
}

// validateOffsetEpoch rewinds a committed offset if a later leader truncated the log below it. The client performs this
// check only for offsets that it fetched itself.
func (s *Source) validateOffsetEpoch(
	ctx context.Context, p *assignedPartition, pos kgo.EpochOffset,
) (_ kgo.EpochOffset, ok bool) {
	if pos.Offset < 0 || pos.Epoch < 0 {
		return pos, true
	}
	var req kadm.OffsetForLeaderEpochRequest
	req.Add(p.topic, p.partition, pos.Epoch)
	ends, err := kadm.NewClient(s.producer.client()).OffsetForLeaderEpoch(ctx, req)
	end, found := ends[p.topic][p.partition]
	if err != nil || !found || end.Err != nil {
		return pos, false
	}
	if 0 <= end.EndOffset && end.EndOffset < pos.Offset {
		return kgo.EpochOffset{Epoch: end.LeaderEpoch, Offset: end.EndOffset}, true
	}
	return pos, true
}
