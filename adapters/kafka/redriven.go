package kafka

import (
	"fmt"
	"slices"

	"github.com/claimonce/claimonce/internal/offsets"
)

// redriven tells whether Kafka remembers which letters of a partition went back. It outlives an assignment, because a
// rebalance can lose a commit too. The source's mutex guards it.
type redriven struct {
	letters   []int64          // their offsets, unless a commit has passed them
	committed *offsets.Tracker // what the next redrive would start from
	refusal   error            // why the latest commit failed
}

// noteRedrive must run before the letter is finished, or it could miss the commit that lists it.
func (s *Source) noteRedrive(r *record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	d := s.redriven[r.part.topicPartition]
	if d == nil {
		d = &redriven{committed: offsets.New(-1, nil)}
		s.redriven[r.part.topicPartition] = d
	}
	d.letters = append(d.letters, r.offset)
}

// noteCommit reads the commit as the next redrive would, because even an accepted one may have left letters out.
func (d *redriven) noteCommit(x position, err error) {
	if d.refusal = err; err != nil {
		return
	}
	listed, _ := offsets.Decode(x.metadata, x.part.topicID, x.offset)
	d.committed = offsets.New(x.offset, listed)
	d.letters = slices.DeleteFunc(d.letters, func(offset int64) bool { return offset < x.offset })
}

// checkRedriven fails if the next redrive may see a letter that this source has sent.
func (s *Source) checkRedriven() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var missing int64
	advice := "check that the broker answers, and that no other redrive runs"
	for _, d := range s.redriven {
		for _, offset := range d.letters {
			missing += d.committed.Unread(offset, offset+1)
		}
		if d.refusal != nil {
			advice = fmt.Sprintf("find out why the commit failed (%v)", d.refusal)
		}
	}
	if missing == 0 {
		return nil
	}
	if s.commitLimit < defaultCommitLimit {
		advice = "raise the broker's offset.metadata.max.bytes to 4096"
	}
	return fmt.Errorf("kafka: close: the group %s has not recorded %d of the letters that were sent, "+
		`so another redrive may send them again; %s, and first read "Many dead letters" in docs/kafka.md`,
		s.cfg.Group, missing, advice)
}
