// Package queueattrs holds the settings of a worker's SQS queues,
// so that a test gets the same queues as the setup program.
// The documentation of that program explains them.
package queueattrs

import "fmt"

// MaxReceives is the default number of receives after which SQS moves a message to the dead-letter queue.
const MaxReceives = 100

// DeadLetterAttributes returns the attributes of a dead-letter queue.
func DeadLetterAttributes() map[string]string {
	return map[string]string{
		"MaximumMessageSize":     "1048576",
		"MessageRetentionPeriod": "1209600", // 14 days, the longest there is
	}
}

// RedriveAllowPolicy returns the attribute that reserves a dead-letter queue for one queue. Without it, any queue of
// the account can add dead letters, which a redrive then gives to the worker.
func RedriveAllowPolicy(queueARN string) map[string]string {
	return map[string]string{
		"RedriveAllowPolicy": fmt.Sprintf(`{"redrivePermission":"byQueue","sourceQueueArns":[%q]}`, queueARN),
	}
}

// WorkerQueueAttributes returns the attributes of the queue that a worker reads.
func WorkerQueueAttributes(deadLetterARN string, maxReceives int) map[string]string {
	policy := fmt.Sprintf(`{"deadLetterTargetArn":%q,"maxReceiveCount":%d}`, deadLetterARN, maxReceives)
	return map[string]string{
		"MaximumMessageSize":            "1040384", // leaves 8 KiB for the reason of a dead letter
		"MessageRetentionPeriod":        "345600",  // 4 days
		"ReceiveMessageWaitTimeSeconds": "20",      // long polling by default
		"VisibilityTimeout":             "60",      // matches the worker's lease
		"RedrivePolicy":                 policy,
	}
}
