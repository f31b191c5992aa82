// Package queueattrs defines the attributes of a worker's SQS queues, so that tests and the setup command create
// identically configured queues. The setup command's documentation explains the values.
package queueattrs

import "fmt"

// MaxReceives is the default number of receives after which SQS moves a message to the dead-letter queue.
const MaxReceives = 100

// DeadLetterAttributes returns the attributes of a dead-letter queue.
func DeadLetterAttributes() map[string]string {
	return map[string]string{
		"MaximumMessageSize":     "1048576",
		"MessageRetentionPeriod": "1209600", // 14 days, the maximum
	}
}

// RedriveAllowPolicy returns the attribute that restricts a dead-letter queue to one source queue. Without it, any
// queue in the account could add dead letters, and a redrive would then deliver them to the worker.
func RedriveAllowPolicy(queueARN string) map[string]string {
	return map[string]string{
		"RedriveAllowPolicy": fmt.Sprintf(`{"redrivePermission":"byQueue","sourceQueueArns":[%q]}`, queueARN),
	}
}

// WorkerQueueAttributes returns the attributes of the queue that a worker reads.
func WorkerQueueAttributes(deadLetterARN string, maxReceives int) map[string]string {
	policy := fmt.Sprintf(`{"deadLetterTargetArn":%q,"maxReceiveCount":%d}`, deadLetterARN, maxReceives)
	return map[string]string{
		"MaximumMessageSize":            "1040384", // leaves 8 KiB for the dead-letter reason
		"MessageRetentionPeriod":        "345600",  // 4 days
		"ReceiveMessageWaitTimeSeconds": "20",      // long polling by default
		"VisibilityTimeout":             "60",      // matches the worker's lease
		"RedrivePolicy":                 policy,
	}
}
