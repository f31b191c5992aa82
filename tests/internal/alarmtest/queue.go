package alarmtest

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest"
)

// DeadLetters prefixes a dead-letter queue's metrics, which have the same names as those of the work queue.
const DeadLetters = "dead letters: "

// poisonReceiveCount is the number of receives after which a standard queue leaves a message out of
// ApproximateAgeOfOldestMessage.
const poisonReceiveCount = 3

// SQSMetricsPublisher computes the CloudWatch metrics that AWS would publish for an emulated queue and its dead-letter
// queue, so that a test can check which alarms fire.
type SQSMetricsPublisher struct {
	Server            *awstest.Server
	Name, DeadLetters string

	sent, deleted, deadLettered int          // totals as of the last call to Publish
	deletedAgain                atomic.Int64 // since the last call to Publish
}

// DeleteAgain records that n messages were deleted a second time, as Lambda does after a successful invocation.
// NumberOfMessagesDeleted counts these deletions too.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-available-cloudwatch-metrics.html
func (q *SQSMetricsPublisher) DeleteAgain(n int) { q.deletedAgain.Add(int64(n)) }

// Publish adds one minute's metrics to m. sent is the total number of messages sent to the queue so far. The test must
// not delete dead letters.
func (q *SQSMetricsPublisher) Publish(m SamplesByMetric, sent int) {
	now := time.Now()
	messages := q.Server.Messages(q.Name)
	inFlight := 0
	var oldest time.Duration
	for _, message := range messages {
		if message.InFlight {
			inFlight++
		}
		if message.ReceiveCount < poisonReceiveCount || strings.HasSuffix(q.Name, ".fifo") {
			oldest = max(oldest, now.Sub(message.SentAt))
		}
	}
	m.Add("ApproximateAgeOfOldestMessage", now, oldest.Seconds())
	m.Add("ApproximateNumberOfMessagesNotVisible", now, float64(inFlight))
	m.Add("ApproximateNumberOfMessagesVisible", now, float64(len(messages)-inFlight))
	m.Add("NumberOfMessagesSent", now, float64(sent-q.sent))

	// A message that SQS itself moves to the dead-letter queue is not counted as either deleted or sent.
	dead := q.Server.Messages(q.DeadLetters)
	moved := 0
	for _, deadLetter := range dead {
		if deadLetter.SourceQueueARN != "" {
			moved++
		}
	}
	deleted := sent - len(messages) - moved
	deadLetters := len(dead) - moved
	m.Add("NumberOfMessagesDeleted", now, float64(deleted-q.deleted)+float64(q.deletedAgain.Swap(0)))
	m.Add(DeadLetters+"NumberOfMessagesSent", now, float64(deadLetters-q.deadLettered))
	m.Add(DeadLetters+"ApproximateNumberOfMessagesVisible", now, float64(len(dead)))
	q.sent = sent
	q.deleted = deleted
	q.deadLettered = deadLetters
}
