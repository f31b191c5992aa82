package main

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

// deleteBatch deletes ms in one batch and returns the failed entries. Each entry's ID is its index in ms.
func (q *scratchQueue) deleteBatch(ctx context.Context, ms ...sqsMessage) ([]types.BatchResultErrorEntry, error) {
	in := &sqs.DeleteMessageBatchInput{QueueUrl: &q.url}
	for i, m := range ms {
		in.Entries = append(in.Entries, types.DeleteMessageBatchRequestEntry{
			Id: aws.String(strconv.Itoa(i)), ReceiptHandle: m.ReceiptHandle,
		})
	}
	out, err := q.w.sqs.DeleteMessageBatch(ctx, in)
	if err != nil {
		return nil, err
	}
	if len(out.Successful)+len(out.Failed) != len(ms) {
		return nil, factDisprovedf("a batch of %d entries reported %d successes and %d failures",
			len(ms), len(out.Successful), len(out.Failed))
	}
	return out.Failed, nil
}

// checkPartialDeleteBatch verifies that a batch delete returns one result per entry. An invalid receipt handle fails
// only its own entry, with SenderFault set.
func checkPartialDeleteBatch(ctx context.Context, w *awsEnv) error {
	q, m, err := w.newQueueWithInFlightMessage(ctx, 30)
	if err != nil {
		return err
	}
	failed, err := q.deleteBatch(ctx, sqsMessage{ReceiptHandle: aws.String("this is no handle")}, m)
	if err != nil {
		return err
	}
	return wantOneFailedEntry(failed)
}

func wantOneFailedEntry(failed []types.BatchResultErrorEntry) error {
	if len(failed) != 1 || aws.ToString(failed[0].Id) != "0" ||
		aws.ToString(failed[0].Code) != "ReceiptHandleIsInvalid" || !failed[0].SenderFault {
		return factDisprovedf("got failed entries %+v, want only entry 0 (invalid handle, sender fault)", failed)
	}
	return nil
}

// checkPartialVisibilityBatch verifies that a batch of visibility changes returns one result per entry.
func checkPartialVisibilityBatch(ctx context.Context, w *awsEnv) error {
	q, m, err := w.newQueueWithInFlightMessage(ctx, 60)
	if err != nil {
		return err
	}
	out, err := w.sqs.ChangeMessageVisibilityBatch(ctx, &sqs.ChangeMessageVisibilityBatchInput{
		QueueUrl: &q.url,
		Entries: []types.ChangeMessageVisibilityBatchRequestEntry{
			{Id: aws.String("0"), ReceiptHandle: aws.String("this is no handle"), VisibilityTimeout: 0},
			{Id: aws.String("1"), ReceiptHandle: m.ReceiptHandle, VisibilityTimeout: 0},
		},
	})
	if err != nil {
		return err
	}
	if err := wantOneFailedEntry(out.Failed); err != nil {
		return err
	}
	_, err = q.receiveOne(ctx, 30)
	return err
}

// checkBatchLimits verifies that a batch is limited to ten entries, which must have distinct IDs.
func checkBatchLimits(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	eleven := make([]sqsMessage, 11)
	for i := range eleven {
		eleven[i].ReceiptHandle = aws.String("handle " + strconv.Itoa(i))
	}
	_, err = q.deleteBatch(ctx, eleven...)
	if err := wantErrorCode("a batch of 11", err, "TooManyEntriesInBatchRequest"); err != nil {
		return err
	}
	_, err = w.sqs.DeleteMessageBatch(ctx, &sqs.DeleteMessageBatchInput{
		QueueUrl: &q.url,
		Entries: []types.DeleteMessageBatchRequestEntry{
			{Id: aws.String("a"), ReceiptHandle: aws.String("x")},
			{Id: aws.String("a"), ReceiptHandle: aws.String("y")},
		},
	})
	return wantErrorCode("a batch with duplicate entry IDs", err, "BatchEntryIdsNotDistinct")
}

// sendBatch sends the bodies in one batch. Each message's index serves as both its entry ID and its "entry" attribute.
func (q *scratchQueue) sendBatch(ctx context.Context, bodies []string) (*sqs.SendMessageBatchOutput, error) {
	in := &sqs.SendMessageBatchInput{QueueUrl: &q.url}
	for i, body := range bodies {
		id := strconv.Itoa(i)
		in.Entries = append(in.Entries, types.SendMessageBatchRequestEntry{
			Id: &id, MessageBody: &body,
			MessageAttributes: map[string]types.MessageAttributeValue{"entry": stringMessageAttribute(id)},
		})
	}
	return q.w.sqs.SendMessageBatch(ctx, in)
}

// checkSendBatch verifies that a batch send confirms all ten entries by ID, and that each message arrives with its own
// attributes.
func checkSendBatch(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	digits := strings.Split("0123456789", "")
	out, err := q.sendBatch(ctx, digits)
	if err != nil {
		return err
	}
	var confirmed []string
	for _, e := range out.Successful {
		confirmed = append(confirmed, aws.ToString(e.Id))
	}
	if err := wantSameElements("the batch", confirmed, digits); err != nil {
		return err
	}
	ms, err := q.receiveSeveral(ctx, len(digits), 60)
	if err != nil {
		return err
	}
	for _, m := range ms {
		if entry := aws.ToString(m.MessageAttributes["entry"].StringValue); entry != aws.ToString(m.Body) {
			return factDisprovedf("message %s arrived with the attribute %q", aws.ToString(m.Body), entry)
		}
	}
	return wantSameElements("the queue", messageBodies(ms), digits)
}

// checkBatchPayloadLimit verifies that a batch larger than 1 MiB is rejected entirely, even if each message is within
// the size limit.
func checkBatchPayloadLimit(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	_, err = q.sendBatch(ctx, slices.Repeat([]string{strings.Repeat("x", 150<<10)}, 8))
	if err := wantErrorCode("a batch of 1,200 KiB", err, "BatchRequestTooLong"); err != nil {
		return err
	}
	return q.wantNoMessage(ctx, "after a rejected batch", 2)
}

// countTimeout is how long to wait for a queue's message counts to update. AWS documents that they may lag by a minute.
const countTimeout = 75 * time.Second

// checkMessageCounts verifies that a queue counts its visible, in-flight and delayed messages separately.
func checkMessageCounts(ctx context.Context, w *awsEnv) error {
	q, _, err := w.newQueueWithInFlightMessage(ctx, 600)
	if err != nil {
		return err
	}
	for _, delay := range []int32{0, 0, 600, 600, 600} {
		if _, err := q.send(ctx, "x", func(in *sqs.SendMessageInput) { in.DelaySeconds = delay }); err != nil {
			return err
		}
	}
	return eventually(ctx, countTimeout, func() error {
		a, err := q.attributes(ctx)
		const count = "ApproximateNumberOfMessages"
		got := []string{a[count+"NotVisible"], a[count], a[count+"Delayed"]}
		if err == nil && !slices.Equal(got, []string{"1", "2", "3"}) {
			return factDisprovedf("got message counts %q, want 1 in flight, 2 visible and 3 delayed", got)
		}
		return err
	})
}
