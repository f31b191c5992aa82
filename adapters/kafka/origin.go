package kafka

// DeadLetterOrigin returns the topic that the record came from if it is a dead letter of another topic, and "" if it is
// not. The consumer calls it through the message's Receipt, and refuses to run such a record.
func (r *recordDelivery) DeadLetterOrigin() string {
	// A redriven record has no reason. In the Retry topic, the reason only explains the delay.
	if r.forwarded == nil || r.forwarded.Reason == "" || r.part.isRetryTopic {
		return ""
	}
	// Only a retry has a due time. The worker may be draining a former or mirrored retry topic through MoreTopics.
	if !r.forwarded.dueAt.IsZero() && r.forwarded.group == r.part.source.cfg.Group {
		return ""
	}
	if topic := topicOfLocation(r.forwarded.source); topic != r.part.topic {
		return topic
	}
	return ""
}
