package kafka

import (
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// commitThere commits only to the topics that were read. Before Kafka 4.2 a commit goes by name, so a recreated topic
// would get the old position and its first records would never run. With those brokers it checks the topic's id first.
func (s *Source) commitThere(ctx context.Context, all []position) (map[topicPartition]error, error) {
	answers := map[topicPartition]error{}
	if !s.commitsByID.Load() {
		now, err := s.ask(ctx)
		if err != nil {
			return nil, err
		}
		s.learn(now)
		all = slices.DeleteFunc(slices.Clone(all), func(x position) bool {
			if s.stillThere(x.part, now) {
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

// learn updates the topic ids for later assignments, because a topic may have been recreated.
func (s *Source) learn(now *facts) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.missed == nil {
		s.facts = now
	}
}

// stillThere is also true if the broker gives no id.
// Brokers before Kafka 2.8 have none, and a broker that refuses to describe a topic refuses the commit too.
func (s *Source) stillThere(p *partition, now *facts) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	id, unknown := now.ids[p.topic], [16]byte{}
	if p.topicID == unknown {
		p.topicID = id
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
			t.Topic, t.TopicID = x.part.topic, x.part.topicID
			i = len(req.Topics)
			topics[x.part.topic], req.Topics = i, append(req.Topics, t)
		}
		p := kmsg.NewOffsetCommitRequestTopicPartition()
		p.Partition, p.Offset, p.LeaderEpoch, p.Metadata = x.part.partition, x.offset, x.epoch, &x.metadata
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
		for topic, id := range s.facts.ids {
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
