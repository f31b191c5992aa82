package triage

import (
	"context"
	"slices"
	"strings"
)

// A redrive on Kafka writes a new record, which every consumer group of the topic receives. A group that does not skip
// duplicates then repeats its work, so the operator must vouch for each group of a topic that has several.

// A groupLister is a dead-letter source that can list the consumer groups that have offsets on each topic. The result
// may be incomplete, for example if the user lacks a permission.
type groupLister interface {
	ConsumerGroups(ctx context.Context, topics ...string) map[string][]string
}

// PrivateTopicDocLink links to the way of redriving that reaches no other consumer group.
const PrivateTopicDocLink = "docs/kafka.md#redrive-to-a-private-topic"

// findSharedTopics sets SharedBy on the dead letters whose destination is known to have several consumer groups.
func (b *DeadLetterBatch) findSharedTopics(ctx context.Context, deadLetters []DeadLetter) {
	lister, ok := b.redriver.DeadLetters.(groupLister)
	var topics []string
	for _, l := range deadLetters {
		if l.Outcome != RedriveBlocked && !slices.Contains(topics, l.Destination) {
			topics = append(topics, l.Destination)
		}
	}
	if !ok || len(topics) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	groups := lister.ConsumerGroups(ctx, topics...)
	for i, l := range deadLetters {
		if l.Outcome != RedriveBlocked && len(groups[l.Destination]) > 1 {
			deadLetters[i].SharedBy = groups[l.Destination]
		}
	}
}

// UnconfirmedGroups returns the groups in l.SharedBy for which the operator has not vouched.
func (l DeadLetter) UnconfirmedGroups(opts RedriveOptions) []string {
	return slices.DeleteFunc(slices.Clone(l.SharedBy), func(group string) bool {
		return slices.Contains(opts.SafeGroups, group)
	})
}

// DescribeSharing names the groups in l.SharedBy, which must not be empty.
func (l DeadLetter) DescribeSharing() string {
	return "the topic " + l.Destination + " has several consumer groups (" + strings.Join(l.SharedBy, ", ") +
		"), and each would receive the message again"
}

// SharedTopicWarning returns a warning that every consumer group will receive a redriven Kafka record. It returns ""
// for other brokers. It does not depend on SharedBy, because a broker hides the groups that the user may not describe.
func (l DeadLetter) SharedTopicWarning() string {
	if l.Message.Topic == "" {
		return ""
	}
	return "Every consumer group of the topic " + l.Destination + " receives each redriven record again, " +
		"including any that this Kafka user cannot see. First check that they all skip duplicates."
}
