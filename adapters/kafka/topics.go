package kafka

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file says which topics a source reads, and from which of them a record came.
//
// A record's topic can decide which handler runs, so no producer may choose it with a header. Only workers write to the
// Retry and dead-letter topics. The header Claimonce-Source, which names the original of a copied record, is therefore
// trusted there, and nowhere else.

// allTopics returns every topic that the source reads or writes.
func (s *Source) allTopics() []string { return append(s.consumedTopics(), s.cfg.DeadLetter) }

// consumedTopics returns the source's topics and its Retry topic.
func (s *Source) consumedTopics() []string {
	all := slices.Clone(s.topics)
	if s.cfg.Retry != "" {
		all = append(all, s.cfg.Retry)
	}
	return all
}

// topicOfLocation returns the topic of a location such as refunds/3/1042. A topic's name has no slash.
func topicOfLocation(location string) string {
	topic, _, _ := strings.Cut(location, "/")
	return topic
}

// originalTopic returns the topic that the record was sent to, even if it now waits in the Retry topic.
func (r *recordDelivery) originalTopic() string {
	if r.isRetry() {
		return topicOfLocation(r.forwarded.source)
	}
	return r.part.topic
}

// isRetry reports whether the record is a worker's copy in the Retry topic.
func (r *recordDelivery) isRetry() bool {
	return r.part.isRetryTopic && r.forwarded != nil && r.forwarded.source != ""
}

// originalLocation returns the location that a dead letter names. A redriven record keeps the location of its first
// sending, but only within its topic. Otherwise a producer could have its dead letter redriven to a topic that it
// may not write to.
func (r *recordDelivery) originalLocation() string {
	if r.forwarded != nil && topicOfLocation(r.forwarded.source) == r.originalTopic() {
		return r.forwarded.source
	}
	return r.id()
}

// strayRetryGracePeriod is how long a retry from a topic that this source does not read waits for a worker that does.
const strayRetryGracePeriod = 30 * time.Minute

// isRetryOfUnsubscribedTopic reports whether a retry came from a topic that this source does not read. That happens
// while a deploy adds a topic, after one was removed, and if two consumers share a Retry topic. It may need another
// handler, so it never runs here.
func (r *recordDelivery) isRetryOfUnsubscribedTopic() bool {
	if !r.isRetry() {
		return false
	}
	topic := r.originalTopic()
	return topic != r.part.topic && !slices.Contains(r.part.source.topics, topic)
}

func (r *recordDelivery) unsubscribedTopicError() error {
	return fmt.Errorf("it is a retry from the topic %.249q, which this worker does not read; "+
		"add that topic to Config.MoreTopics, or give each consumer a Retry topic of its own", r.originalTopic())
}
