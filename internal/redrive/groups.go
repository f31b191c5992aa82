package redrive

import (
	"context"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/queue"
)

// A redrive on Kafka writes a new record, which every consumer group of the topic receives. A group that does not skip
// duplicates then repeats its work, so the operator must vouch for each group of a topic that has several. A topic that
// no group reads is no better, because the record would never run, and its dead letter would no longer be listed.

// A groupLister is a dead-letter source that can list the consumer groups that have offsets on each topic. Even without
// an error, the result lacks the groups that the user may not describe.
type groupLister interface {
	ConsumerGroups(ctx context.Context, topics ...string) (map[string][]string, error)
	IsRedirected(m *queue.Message) bool
}

// unlistedGroups stands in [DeadLetter].SharedBy for the groups that the broker failed to list. The operator vouches
// for them under this name, so that a habitual confirmation of the known groups does not cover them.
const unlistedGroups = "unlisted-groups"

// PrivateTopicDocLink links to the way of redriving that reaches no other consumer group.
const PrivateTopicDocLink = "docs/dead-letters.md#redrive-to-a-private-topic"

// findSharedTopics sets SharedBy on the dead letters whose destination may have several consumer groups. It blocks
// those that are redirected to a topic without any, because nothing else shows that the worker reads that topic.
func (b *Batch) findSharedTopics(ctx context.Context, deadLetters []DeadLetter) {
	lister, ok := b.redriver.DeadLetters.(groupLister)
	var topics []string
	for _, l := range deadLetters {
		if l.Outcome != Blocked && !slices.Contains(topics, l.Destination) {
			topics = append(topics, l.Destination)
		}
	}
	if !ok || len(topics) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	groups, err := lister.ConsumerGroups(ctx, topics...)
	for i := range deadLetters {
		l := &deadLetters[i]
		switch readers := groups[l.Destination]; {
		case l.Outcome == Blocked:
		case err != nil:
			l.SharedBy = append(slices.Clip(readers), unlistedGroups)
		case len(readers) > 1:
			l.SharedBy = readers
		case len(readers) == 0 && lister.IsRedirected(l.Message):
			l.Outcome = Blocked
			l.Explanation = "no consumer group is known to read the topic " + l.Destination + "; deploy the worker " +
				"with that topic, and check that this Kafka user may describe its group" + l.TrailingWarnings()
		}
	}
}

// UnconfirmedGroups returns the groups in l.SharedBy for which the operator has not vouched.
func (l DeadLetter) UnconfirmedGroups(opts Options) []string {
	return slices.DeleteFunc(slices.Clone(l.SharedBy), func(group string) bool {
		return slices.Contains(opts.SafeGroups, group)
	})
}

// DescribeSharing names the groups in l.SharedBy, which must not be empty.
func (l DeadLetter) DescribeSharing() string {
	if slices.Contains(l.SharedBy, unlistedGroups) {
		return "the broker failed to list the consumer groups of the topic " + l.Destination +
			", so try again, or check yourself that your worker reads it and that all readers skip duplicates"
	}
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
