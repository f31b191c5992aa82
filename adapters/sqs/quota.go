package sqs

// quotaHint explains a quota error. Nothing is lost, because the consumer retries with a back-off.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/quotas-queues.html
func quotaHint(err error) string {
	if codeOf(err) != "OverLimit" {
		return ""
	}
	return "too many messages of the queue are in flight: received by some worker, neither deleted nor back; " +
		"receiving goes on when there are fewer: " +
		"look for consumers that hold messages for long, or ask AWS for a higher quota"
}
