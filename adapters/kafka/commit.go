package kafka

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/internal/offsets"
	"github.com/claimonce/claimonce/internal/retry"
)

const (
	// commitTime limits a commit with all its tries.
	commitTime = 5 * time.Second
	// defaultCommitLimit is the default of the broker's offset.metadata.max.bytes.
	defaultCommitLimit = 4096
	// worthAMap is the number of acked records above the position from which a map is cheaper than redelivery.
	worthAMap = 32
	// mostInACommit keeps a request below 1 MiB. The broker stores it as one batch and refuses a larger one.
	mostInACommit = 200
)

// A position is one partition's part of a commit.
type position struct {
	part     *partition
	offset   int64
	epoch    int32
	metadata string
}

// commit commits each partition's position, with a map of the finished records above it.
// last says that the source is about to give the partitions up.
// The caller holds committing, and never passes a partition that another member may own.
func (s *Source) commit(ctx context.Context, parts []*partition, last bool) {
	all := s.positions(parts, last)
	if len(all) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, commitTime)
	defer cancel()
	for try := 0; ; try++ {
		for refused := s.send(ctx, all); len(refused) > 0; refused = s.send(ctx, s.positions(refused, last)) {
			s.halveCommitLimit(ctx, refused)
		}
		// Retry a partition's final commit, because uncommitted records are delivered again.
		if !last || try == lastTries {
			return
		}
		if all = s.positions(parts, last); len(all) == 0 || !retry.Sleep(ctx, betweenTries) {
			return
		}
	}
}

// A partition's last commit is repeated this often, and with this wait.
const (
	lastTries    = 5
	betweenTries = 300 * time.Millisecond
)

// halveCommitLimit lowers the metadata limit after the broker has refused a commit.
func (s *Source) halveCommitLimit(ctx context.Context, refused []*partition) {
	s.mu.Lock()
	first := s.commitLimit == defaultCommitLimit
	s.commitLimit /= 2
	s.mu.Unlock()
	if first {
		s.cfg.Logger.WarnContext(ctx, "the broker takes less metadata with a commit than it does by default, "+
			"so more records are redelivered after a rebalance; "+
			"raise offset.metadata.max.bytes to 4096", "partitions", len(refused))
	}
}

// positions returns the positions that have changed since the last commit.
func (s *Source) positions(parts []*partition, last bool) (all []position) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for _, p := range parts {
		if p.tracker == nil || !p.dirty {
			continue
		}
		offset, epoch, ok := p.tracker.Base()
		above := p.tracker.Above()
		p.delays = p.delays.Pending(offset, now)
		p.inherited = p.inherited.Pending(offset, now)
		withMap := above > 0 && last || above >= worthAMap || p.tracker.CopiedAbove(offset) ||
			len(p.delays)+len(p.inherited) > 0
		if !ok || offset == p.committed && !withMap {
			continue
		}
		x := position{part: p, offset: offset, epoch: epoch}
		if withMap {
			x.metadata = offsets.Encode(p.tracker, slices.Concat(p.inherited, p.delays), p.topicID, s.commitLimit)
		}
		p.dirty = above > 0 && !withMap // The last commit still owes the map.
		all = append(all, x)
	}
	return all
}

// send commits positions. It returns the partitions whose metadata was too large.
// It makes the request itself, because the client's own commit would wait for a running rebalance.
func (s *Source) send(ctx context.Context, all []position) (tooLarge []*partition) {
	for some := range slices.Chunk(all, mostInACommit) {
		answers, err := s.commitToSameTopics(ctx, some)
		for _, x := range some {
			answer, answered := answers[x.part.topicPartition]
			if !answered {
				answer = cmp.Or(err, errNoAnswer)
			}
			if s.noteCommit(x, answer) {
				tooLarge = append(tooLarge, x.part)
			}
		}
	}
	return tooLarge
}

var errNoAnswer = errors.New("the broker's response omits this partition")

// noteCommit records the broker's answer. The next commit includes a failed position again.
func (s *Source) noteCommit(x position, err error) (tooLarge bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if d := s.redriven[x.part.topicPartition]; d != nil {
		d.noteCommit(x, err)
	}
	if err == nil {
		x.part.committed = x.offset
		return false
	}
	x.part.dirty = true
	if errors.Is(err, kerr.OffsetMetadataTooLarge) && x.metadata != "" {
		return true
	}
	if s.closed || isExpected(err) {
		s.cfg.Logger.Debug("a position was not committed", "partition", x.part.String(), "offset", x.offset, "err", err)
	} else {
		s.cfg.Logger.Warn("a position was not committed; "+
			"it is tried again, and duplicates are answered from their records",
			"partition", x.part.String(), "offset", x.offset, "err", err)
	}
	return false
}

// isExpected reports whether err needs no warning. It comes from a rebalance, or from a recreated topic, which
// Receive reports.
func isExpected(err error) bool {
	for _, e := range []error{
		kerr.RebalanceInProgress, kerr.IllegalGeneration, kerr.UnknownMemberID,
		kerr.StaleMemberEpoch, kerr.FencedMemberEpoch, kerr.UnknownTopicID,
	} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

// commitToSameTopics commits only to the topics that were read.
// Before Kafka 4.2 a commit goes by name, so a recreated topic would get the old position, and its first records would
// never run. With those brokers it checks the topic's id first.
func (s *Source) commitToSameTopics(ctx context.Context, all []position) (map[topicPartition]error, error) {
	answers := map[topicPartition]error{}
	if !s.commitsByID.Load() || slices.ContainsFunc(all, s.lacksTopicID) {
		now, err := s.fetchMetadata(ctx)
		if err != nil {
			return nil, err
		}
		s.learn(now)
		all = slices.DeleteFunc(slices.Clone(all), func(x position) bool {
			if s.isSameTopic(x.part, now) {
				return false
			}
			answers[x.part.topicPartition] = kerr.UnknownTopicID // as newer brokers answer
			return true
		})
	}
	if len(all) == 0 {
		return answers, nil
	}
	resp, err := s.request(all).RequestWith(ctx, s.client)
	if err != nil {
		return answers, err
	}
	s.commitsByID.Store(resp.Version >= commitByID)
	maps.Copy(answers, s.answers(resp))
	return answers, nil
}

func (s *Source) lacksTopicID(x position) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return x.part.topicID == [16]byte{}
}

// learn updates the topic ids for later assignments, because a topic may have been recreated.
func (s *Source) learn(now *topicMetadata) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.unusable == nil {
		s.topicMetadata = now
	}
}

// isSameTopic reports whether a partition's topic is the one that was read. It is also true if the broker gives no id.
// Brokers before Kafka 2.8 have none, and a broker that refuses to describe a topic refuses the commit too.
func (s *Source) isSameTopic(p *partition, now *topicMetadata) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	id, unknown := now.ids[p.topic], [16]byte{}
	if p.topicID == unknown && id != unknown {
		p.topicID = id
		p.dirty = true // This commit's map was sealed without the id, so the next owner would ignore it.
	}
	return !now.gone[p.topic] && (id == unknown || id == p.topicID)
}

// commitByID is the first version of the request that names topics by their ids.
const commitByID = 10

func (s *Source) request(all []position) *kmsg.OffsetCommitRequest {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = s.cfg.Group
	req.MemberID, req.Generation = s.client.GroupMetadata()
	req.InstanceID = instanceOf(s.client)
	topics := map[string]int{}
	for _, x := range all {
		i, known := topics[x.part.topic]
		if !known {
			t := kmsg.NewOffsetCommitRequestTopic()
			t.Topic = x.part.topic
			t.TopicID = x.part.topicID
			i = len(req.Topics)
			topics[x.part.topic] = i
			req.Topics = append(req.Topics, t)
		}
		p := kmsg.NewOffsetCommitRequestTopicPartition()
		p.Partition = x.part.partition
		p.Offset = x.offset
		p.LeaderEpoch = x.epoch
		p.Metadata = &x.metadata
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, p)
	}
	return req
}

// instanceOf returns a static member's id, or nil for a dynamic member.
func instanceOf(client *kgo.Client) *string {
	v := client.OptValues(kgo.InstanceID)
	if id, ok := v[0].(string); ok && v[1] == true {
		return &id
	}
	return nil
}

// answers returns each partition's result. Newer brokers name topics only by id.
func (s *Source) answers(resp *kmsg.OffsetCommitResponse) map[topicPartition]error {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := map[topicPartition]error{}
	for _, t := range resp.Topics {
		name := t.Topic
		for topic, id := range s.topicMetadata.ids {
			if name == "" && id == t.TopicID {
				name = topic
			}
		}
		for _, p := range t.Partitions {
			out[topicPartition{name, p.Partition}] = kerr.ErrorForCode(p.ErrorCode)
		}
	}
	return out
}
