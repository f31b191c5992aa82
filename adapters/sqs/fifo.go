package sqs

import (
	"crypto/rand"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/internal/broker/sqsmessage"
)

const fifoSuffix = ".fifo"

// isFIFO reports whether queueURL refers to a FIFO queue. The suffix is enough to tell, because the name of a standard
// queue cannot contain a dot.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_CreateQueue.html
func isFIFO(queueURL string) bool { return sqsmessage.IsFIFO(queueURL) }

// checkSameQueueType checks that both queues are FIFO or both are standard. SQS enforces this for a redrive policy, but
// SQS-compatible servers do not, so a mismatch would otherwise go unnoticed until the first message is dead-lettered.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-dead-letter-queues.html
func checkSameQueueType(queueURL, deadLetterURL string) error {
	switch {
	case deadLetterURL == "" || isFIFO(queueURL) == isFIFO(deadLetterURL):
		return nil
	case isFIFO(queueURL):
		return fmt.Errorf("%s is a FIFO queue, but its dead-letter queue %s is not; "+
			"use a FIFO queue, whose name ends with %s",
			queueNameOf(queueURL), queueNameOf(deadLetterURL), fifoSuffix)
	}
	return fmt.Errorf("%s is a standard queue, but its dead-letter queue %s is a FIFO queue; use a standard queue",
		queueNameOf(queueURL), queueNameOf(deadLetterURL))
}

// fifoGroupOf returns the message's group ID on a FIFO queue, and "" on a standard queue. Standard queues use group IDs
// only for fairness among tenants, so messages in the same group can run in parallel.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-fair-queues.html
func fifoGroupOf(queueURL string, m *types.Message) string {
	if !isFIFO(queueURL) {
		return ""
	}
	return m.Attributes[string(types.MessageSystemAttributeNameMessageGroupId)]
}

// setFIFOFields assigns a dead letter to the original message's group. On a FIFO queue it also sets a random
// deduplication ID, which stays the same across SDK retries. With a reused or content-based ID, SQS would drop a second
// dead letter sent within five minutes, and the source would still delete the original.
func setFIFOFields(in *sqs.SendMessageInput, group string) {
	if group != "" {
		in.MessageGroupId = &group
	}
	if isFIFO(aws.ToString(in.QueueUrl)) {
		in.MessageDeduplicationId = aws.String(rand.Text())
	}
}
