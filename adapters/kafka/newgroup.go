package kafka

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/claimonce/claimonce/internal/broker/kafkatopic"
	"github.com/claimonce/claimonce/queue"
)

// A group without offsets reads a topic from the beginning. If it replaces another consumer, it repeats that consumer's
// work, because the store has no records of it. Unless the work is safe to repeat, the startup check therefore rejects
// such a group if another group has already read the topic.
//
// A worker that passes the check commits each partition's start offset. Otherwise a worker that was deployed onto an
// empty topic could not restart once another subscriber had read the first records. Check itself never commits, because
// it also runs before a deploy, and because a broker accepts commits for an active group only from its members.

// checkGroupHasOffsets rejects a group that would run records that another group has read.
func (s *Source) checkGroupHasOffsets(ctx context.Context) error {
	topics, err := kafkatopic.TopicsWithoutOffsets(ctx, s.producer.client(), s.cfg.Group, s.topics)
	var replays []kafkatopic.Replay
	if err == nil {
		replays, err = kafkatopic.FindReplays(ctx, s.producer.client(), s.cfg.Group, topics)
	}
	var errs []error
	for _, r := range replays {
		errs = append(errs, fmt.Errorf("kafka: %w: %s; %s", queue.ErrMisconfigured, r.Problem(), r.Fix()))
	}
	switch {
	case len(errs) > 0:
		return errors.Join(errs...)
	case kafkatopic.IsDenied(err), errors.Is(err, kerr.UnsupportedVersion):
		// The worker needs no access to other groups. It still warns when it reads an old record from the beginning.
	case err != nil: // The consumer repeats the check, so that a brief failure cannot hide another group.
		return fmt.Errorf("kafka: check whether the group %s is new: %w", s.cfg.Group, withContextError(ctx, err))
	}
	s.commitsStartOffsets.Store(true)
	return nil
}

// needsStartCommit reports whether p's start offset should be committed, because nothing else has been. The caller
// holds mu.
func (p *assignedPartition) needsStartCommit() bool {
	return p.startsWithoutCommit && p.committed < 0 && p.knowsStartOffset && !p.isRetryTopic &&
		p.source.commitsStartOffsets.Load()
}
