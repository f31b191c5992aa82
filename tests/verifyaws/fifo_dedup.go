package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

// checkFIFODedup verifies that within the five-minute deduplication window, a message with a repeated deduplication ID
// is accepted but not delivered, even if the first message was deleted.
func checkFIFODedup(ctx context.Context, w *awsEnv) error {
	q, err := w.newFIFOQueue(ctx)
	if err != nil {
		return err
	}
	for _, body := range []string{"first", "second"} {
		if _, err := q.send(ctx, body, withMessageGroup("a", "same")); err != nil {
			return err
		}
	}
	m, err := q.receiveOne(ctx, 60)
	if err != nil {
		return err
	}
	if got := aws.ToString(m.Body); got != "first" {
		return factDisprovedf("received the %s message, want the first", got)
	}
	if err := q.delete(ctx, m); err != nil {
		return err
	}
	if err := q.wantNoMessage(ctx, "after deleting the first of two duplicates", 2); err != nil {
		return err
	}
	if _, err := q.send(ctx, "third", withMessageGroup("a", "same")); err != nil {
		return err
	}
	return q.wantNoMessage(ctx, "after reusing the deduplication ID of a deleted message", 2)
}

// checkFIFODedupAcrossGroups verifies that by default, deduplication applies across all groups in a queue.
func checkFIFODedupAcrossGroups(ctx context.Context, w *awsEnv) error {
	return w.wantDedupAcrossGroups(ctx, 1)
}

// checkFIFODedupPerGroup verifies that deduplication applies only within a group if DeduplicationScope is messageGroup.
func checkFIFODedupPerGroup(ctx context.Context, w *awsEnv) error {
	return w.wantDedupAcrossGroups(ctx, 2, "DeduplicationScope", "messageGroup", "FifoThroughputLimit",
		"perMessageGroupId")
}

func (e *awsEnv) wantDedupAcrossGroups(ctx context.Context, want int, attributes ...string) error {
	q, err := e.newFIFOQueue(ctx, attributes...)
	if err != nil {
		return err
	}
	for _, g := range []string{"a", "b"} {
		if _, err := q.send(ctx, g, withMessageGroup(g, "same")); err != nil {
			return err
		}
	}
	if _, err := q.receiveSeveral(ctx, want, 60); err != nil {
		return err
	}
	return q.wantNoMessage(ctx, "after receiving all expected messages", 2)
}

// checkDedupByContent verifies that ContentBasedDeduplication compares only the body and ignores attributes.
func checkDedupByContent(ctx context.Context, w *awsEnv) error {
	q, err := w.newFIFOQueue(ctx, "ContentBasedDeduplication", "true")
	if err != nil {
		return err
	}
	without := func(in *sqs.SendMessageInput) { in.MessageDeduplicationId = nil }
	for _, c := range []struct{ body, key string }{{"x", "1"}, {"x", "2"}, {"y", "1"}} {
		withKey := withAttributes(map[string]types.MessageAttributeValue{"k": stringMessageAttribute(c.key)})
		if _, err := q.send(ctx, c.body, withMessageGroup("a"), without, withKey); err != nil {
			return err
		}
	}
	ms, err := q.receiveAndDelete(ctx, 2)
	if err != nil {
		return err
	}
	if got := strings.Join(messageBodies(ms), ""); got != "xy" {
		return factDisprovedf("received bodies %q, want x and y", got)
	}
	return q.wantNoMessage(ctx, "after receiving each distinct body once", 2)
}

// checkFIFOMaxIDLength verifies that group and deduplication IDs can be up to 128 characters long.
func checkFIFOMaxIDLength(ctx context.Context, w *awsEnv) error {
	q, err := w.newFIFOQueue(ctx)
	if err != nil {
		return err
	}
	long := "!\"#$%&'()*+,-./:;<=>?@[\\]^_`{|}~"
	long += strings.Repeat("x", 128-len(long))
	if _, err := q.send(ctx, "x", withMessageGroup(long, long)); errorCode(err) != "" {
		return factDisprovedf("ids of 128 characters were rejected: %v", err)
	} else if err != nil {
		return err
	}
	_, err = q.send(ctx, "x", withMessageGroup("a", long+"x"))
	return wantErrorCode("a deduplication id of 129 characters", err, "InvalidParameterValue")
}

// receiveWithAttemptID receives messages with a ReceiveRequestAttemptId, as the adapter does on FIFO queues.
func (q *scratchQueue) receiveWithAttemptID(ctx context.Context, id string) ([]sqsMessage, error) {
	out, err := q.w.sqs.ReceiveMessage(ctx, &sqs.ReceiveMessageInput{
		QueueUrl: &q.url, MaxNumberOfMessages: 10, VisibilityTimeout: 60,
		WaitTimeSeconds: 5, ReceiveRequestAttemptId: &id,
		MessageSystemAttributeNames: []types.MessageSystemAttributeName{types.MessageSystemAttributeNameAll},
	})
	if err != nil {
		return nil, fmt.Errorf("receiving: %w", err)
	}
	return out.Messages, nil
}

// checkReceiveAttemptID verifies that retrying a receive with the same attempt ID returns the same messages and receipt
// handles, even though the messages are in flight. A receive with a different ID returns none of them.
func checkReceiveAttemptID(ctx context.Context, w *awsEnv) error {
	q, err := w.newFIFOQueue(ctx)
	if err != nil {
		return err
	}
	for _, body := range []string{"0", "1"} {
		if _, err := q.send(ctx, body, withMessageGroup("a")); err != nil {
			return err
		}
	}
	id := w.uniqueName()
	once, err := q.receiveWithAttemptID(ctx, id)
	if err != nil {
		return err
	}
	if len(once) == 0 {
		return factDisprovedf("no message arrived")
	}
	again, err := q.receiveWithAttemptID(ctx, id)
	if err != nil {
		return err
	}
	if a, b := receiptHandles(once), receiptHandles(again); !slices.Equal(a, b) {
		return factDisprovedf("the retry returned different messages or handles (%d vs. %d messages): %v vs. %v",
			len(a), len(b), messageBodies(once), messageBodies(again))
	}
	other, err := q.receiveWithAttemptID(ctx, w.uniqueName())
	if err != nil {
		return err
	}
	if len(other) > 0 {
		return factDisprovedf("a new attempt ID returned %v from a group that is in flight", messageBodies(other))
	}
	return q.delete(ctx, again[0])
}

func receiptHandles(ms []sqsMessage) (list []string) {
	for _, m := range ms {
		list = append(list, aws.ToString(m.MessageId)+" "+aws.ToString(m.ReceiptHandle))
	}
	return list
}

// checkFIFONameSuffix verifies that the .fifo name suffix is required for FIFO queues and rejected for standard queues.
func checkFIFONameSuffix(ctx context.Context, w *awsEnv) error {
	for _, c := range []struct {
		what, name string
		attributes map[string]string
	}{
		{"a FIFO queue whose name does not end with .fifo", w.uniqueName(), map[string]string{"FifoQueue": "true"}},
		{"a standard queue whose name ends with .fifo", w.uniqueName() + ".fifo", nil},
	} {
		w.trackQueue(c.name)
		_, err := w.sqs.CreateQueue(ctx, &sqs.CreateQueueInput{QueueName: &c.name, Attributes: c.attributes})
		if err := wantErrorCode(c.what, err, "InvalidParameterValue", "InvalidAttributeName"); err != nil {
			return err
		}
	}
	return nil
}
