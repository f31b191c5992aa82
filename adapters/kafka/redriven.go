package kafka

import (
	"fmt"
	"slices"

	"github.com/claimonce/claimonce/internal/broker/offsets"
)

// Kafka cannot delete a dead letter after its redrive. Only the group's commit remembers it: either the committed
// offset has passed it, or the commit's metadata lists it. Otherwise the next redrive would send it again. This file
// detects that case, so that Close can report it.

// redriveCommitTracker tells whether Kafka remembers which dead letters of a partition were redriven. It outlives an
// assignment, because a rebalance can lose a commit too. The source's mutex guards it.
type redriveCommitTracker struct {
	offsets   []int64          // their offsets, unless a commit has passed them
	committed *offsets.Tracker // what the next redrive would start from
	commitErr error            // why the latest commit failed
}

// trackRedrive must run before the dead letter is finished, or it could miss the commit that lists it.
func (s *Source) trackRedrive(r *recordDelivery) {
	s.mu.Lock()
	defer s.mu.Unlock()
	d := s.redrives[r.part.topicPartition]
	if d == nil {
		d = &redriveCommitTracker{committed: offsets.New(-1, nil)}
		s.redrives[r.part.topicPartition] = d
	}
	d.offsets = append(d.offsets, r.offset)
}

// handleCommitResult decodes the commit as the next redrive would. Its metadata has a size limit, so even a successful
// commit may not list every redriven dead letter.
func (r *redriveCommitTracker) handleCommitResult(x partitionCommit, err error) {
	if r.commitErr = err; err != nil {
		return
	}
	listed, _ := offsets.DecodeMetadata(x.metadata, x.part.topicID, x.offset)
	r.committed = offsets.New(x.offset, listed)
	r.offsets = slices.DeleteFunc(r.offsets, func(offset int64) bool { return offset < x.offset })
}

// checkRedrivesCommitted fails if the next redrive may see a dead letter that this source has sent.
func (s *Source) checkRedrivesCommitted() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var missing int64
	advice := "check that the broker responds, and that no other redrive runs"
	for _, d := range s.redrives {
		for _, offset := range d.offsets {
			missing += d.committed.UnreadCount(offset, offset+1)
		}
		if d.commitErr != nil {
			advice = fmt.Sprintf("find out why the commit failed (%v)", d.commitErr)
		}
	}
	if missing == 0 {
		return nil
	}
	if s.metadataLimit < defaultMetadataLimit {
		advice = "raise the broker's offset.metadata.max.bytes to 4096"
	}
	return fmt.Errorf("kafka: close: the group %s has not recorded %d of the dead letters that were sent, "+
		`so another redrive may send them again; %s, and first read "Many dead letters" in docs/kafka.md`,
		s.cfg.Group, missing, advice)
}
