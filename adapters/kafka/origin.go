package kafka

// deadLetterOrigin returns the topic that the record came from if it is a dead letter of another topic, and "" if it is
// not.
func (r *recordDelivery) deadLetterOrigin() string {
	// A redriven record has no reason. In the Retry topic, the reason only explains the delay.
	if r.forwarded == nil || r.forwarded.Reason == "" || r.part.isRetryTopic {
		return ""
	}
	// That includes a retry in a former Retry topic. Any producer of an ordinary topic could forge its headers, so it
	// would have to run under the wrong topic, which may select the route, the tenant or the key.
	if topic := topicOfLocation(r.forwarded.source); topic != r.part.topic {
		return topic
	}
	return ""
}
