package kafka

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/internal/broker/offsets"
)

// rewindPartition replaces the in-memory state of a partition whose log was truncated or whose committed offset was
// past the end of the log. Offsets at or above offset may now belong to different records, so they no longer count as
// finished. Unfinished records below offset are read again, as they would be after a rebalance. The caller holds mu.
func (s *Source) rewindPartition(old *assignedPartition, offset int64) *assignedPartition {
	s.cfg.Logger.Warn("the position of a partition was moved back; "+
		"reread messages are skipped only if their keys are stored",
		"topic", old.topic, "partition", old.partition, "from_offset", old.nextOffset(), "to_offset", offset)
	s.markRevoked(old)
	p := s.newPartition(old.topicPartition)
	p.tracker = offsets.New(-1, nil)
	if first, _, _ := old.tracker.CommitOffset(); first < offset {
		p.tracker = old.tracker.AfterLogTruncation(offset)
		p.inheritedDelays = slices.Concat(old.inheritedDelays, old.delays)
		p.needsSeek = true
		s.updateCommitMetadataUsage(p)
	}
	p.paused = old.paused
	p.pausedAt = old.pausedAt
	// Before Kafka 3.1, a recreated topic looks like the old one, so force the next commit to look up the topic id.
	p.topicID = [16]byte{}
	s.partitions[p.topicPartition] = p
	return p
}

// seekRewoundPartitions seeks to the first unfinished record of each partition that rewindPartition marked. It runs
// between a poll and AllowRebalance.
func (s *Source) seekRewoundPartitions() {
	var starts []partitionCommit
	s.mu.Lock()
	for _, p := range s.partitions {
		if p.needsSeek {
			p.needsSeek = false
			offset, epoch, _ := p.tracker.CommitOffset()
			starts = append(starts, partitionCommit{part: p, offset: offset, epoch: epoch})
		}
	}
	s.mu.Unlock()
	for _, commit := range starts {
		s.client.SetOffsets(map[string]map[int32]kgo.EpochOffset{
			commit.part.topic: {commit.part.partition: {Epoch: commit.epoch, Offset: commit.offset}},
		})
	}
}
