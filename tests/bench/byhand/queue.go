package byhand

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/tests/bench/task"
)

// A BatchingQueue is the SQS client used by the hand-written baseline consumer. It receives and deletes messages in
// batches of up to ten.
type BatchingQueue struct {
	client *sqs.Client
	url    string
	done   chan string
	idle   chan struct{}
}

const (
	batchSize     = 10
	flushInterval = 100 * time.Millisecond
)

// OpenQueue returns a BatchingQueue for url and starts a goroutine that deletes messages. Call Close to stop it.
func OpenQueue(cfg aws.Config, url string) *BatchingQueue {
	q := &BatchingQueue{
		client: sqs.NewFromConfig(cfg), url: url, done: make(chan string, batchSize), idle: make(chan struct{}),
	}
	go func() {
		defer close(q.idle)
		DeleteInBatches(q.done, q.deleteBatch)
	}()
	return q
}

// Receive long-polls for a batch of messages for up to 20 seconds, or until ctx is done.
func (q *BatchingQueue) Receive(ctx context.Context) ([]types.Message, error) {
	out, err := q.client.ReceiveMessage(ctx, &sqs.ReceiveMessageInput{
		QueueUrl: &q.url, MaxNumberOfMessages: batchSize, WaitTimeSeconds: 20,
		MessageAttributeNames: []string{task.KeyAttribute},
	})
	if err != nil && ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if err != nil {
		return nil, fmt.Errorf("receiving: %w", err)
	}
	return out.Messages, nil
}

// IdempotencyKey returns a message's idempotency key.
func IdempotencyKey(m types.Message) string {
	return aws.ToString(m.MessageAttributes[task.KeyAttribute].StringValue)
}

// Delete queues m for deletion in the next batch.
func (q *BatchingQueue) Delete(m types.Message) { q.done <- aws.ToString(m.ReceiptHandle) }

// RetryEarly makes m visible again after [task.SearchRetryDelay], instead of the queue's visibility timeout.
func (q *BatchingQueue) RetryEarly(ctx context.Context, m types.Message) error {
	_, err := q.client.ChangeMessageVisibility(ctx, &sqs.ChangeMessageVisibilityInput{
		QueueUrl: &q.url, ReceiptHandle: m.ReceiptHandle, VisibilityTimeout: int32(task.SearchRetryDelay / time.Second),
	})
	if err != nil {
		return fmt.Errorf("changing the visibility timeout: %w", err)
	}
	return nil
}

// Close flushes pending deletes and waits for them to finish.
func (q *BatchingQueue) Close() {
	close(q.done)
	<-q.idle
}

// deleteBatch deletes the messages with the given receipt handles. It ignores errors because an undeleted message is
// simply redelivered as a duplicate.
func (q *BatchingQueue) deleteBatch(handles []string) {
	entries := make([]types.DeleteMessageBatchRequestEntry, len(handles))
	for i := range handles {
		entries[i] = types.DeleteMessageBatchRequestEntry{Id: aws.String(strconv.Itoa(i)), ReceiptHandle: &handles[i]}
	}
	_, _ = q.client.DeleteMessageBatch(context.Background(),
		&sqs.DeleteMessageBatchInput{QueueUrl: &q.url, Entries: entries})
}

// DeleteInBatches passes receipt handles to remove, up to ten at a time, until the channel is closed. Batches are sent
// concurrently so that slow calls do not limit throughput.
func DeleteInBatches(handles <-chan string, remove func([]string)) {
	var calls sync.WaitGroup
	defer calls.Wait()
	tick := time.NewTicker(flushInterval)
	defer tick.Stop()
	var waiting []string
	for open := true; open; {
		var handle string
		select {
		case handle, open = <-handles:
			if !open {
				break
			}
			if waiting = append(waiting, handle); len(waiting) < batchSize {
				continue
			}
		case <-tick.C:
		}
		if full := waiting; len(full) > 0 {
			calls.Go(func() { remove(full) })
			waiting = nil
		}
	}
}
