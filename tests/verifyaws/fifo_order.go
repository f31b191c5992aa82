package main

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

// newFIFOWithTwoGroups creates a FIFO queue containing n messages in group "a", followed by one in group "b".
func (e *awsEnv) newFIFOWithTwoGroups(ctx context.Context, n int) (*scratchQueue, error) {
	q, err := e.newFIFOQueue(ctx)
	if err != nil {
		return nil, err
	}
	for i := range n {
		if _, err := q.send(ctx, strconv.Itoa(i), withMessageGroup("a")); err != nil {
			return nil, err
		}
	}
	_, err = q.send(ctx, "b", withMessageGroup("b"))
	return q, err
}

// bodiesInGroup returns the bodies of the messages in the named group, in order.
func bodiesInGroup(ms []sqsMessage, name string) []string {
	return messageBodies(slices.DeleteFunc(slices.Clone(ms), func(m sqsMessage) bool {
		return systemAttributeOf(m, types.MessageSystemAttributeNameMessageGroupId) != name
	}))
}

// receiveAndDelete receives at least n messages, and deletes each batch before it polls again. SQS may return only part
// of a group, and withholds the rest until that part is deleted.
func (q *scratchQueue) receiveAndDelete(ctx context.Context, n int) ([]sqsMessage, error) {
	var got []sqsMessage
	for len(got) < n {
		ms, err := q.poll(ctx, 10, 60, pollTime)
		if err != nil {
			return nil, err
		}
		if len(ms) == 0 {
			return nil, factDisprovedf("only %d of %d messages arrived", len(got), n)
		}
		for _, m := range ms {
			if err := q.delete(ctx, m); err != nil {
				return nil, err
			}
		}
		got = append(got, ms...)
	}
	return got, nil
}

// receiveUntilGroup polls until it has received part of the named group. It returns the messages of all groups.
func (q *scratchQueue) receiveUntilGroup(ctx context.Context, name string) ([]sqsMessage, error) {
	var got []sqsMessage
	for len(bodiesInGroup(got, name)) == 0 {
		ms, err := q.poll(ctx, 10, 60, pollTime)
		if err != nil {
			return nil, err
		}
		if len(ms) == 0 {
			return nil, factDisprovedf("no message of group %s arrived within %d s", name, pollTime)
		}
		got = append(got, ms...)
	}
	return got, nil
}

// checkGroupOrder verifies that a group's messages are delivered in the order they were sent, even within one receive.
func checkGroupOrder(ctx context.Context, w *awsEnv) error {
	q, err := w.newFIFOWithTwoGroups(ctx, 5)
	if err != nil {
		return err
	}
	ms, err := q.receiveAndDelete(ctx, 6)
	if err != nil {
		return err
	}
	if got := bodiesInGroup(ms, "a"); !slices.Equal(got, []string{"0", "1", "2", "3", "4"}) {
		return factDisprovedf("the group was delivered in the order %v", got)
	}
	return nil
}

// checkInFlightBlocksGroup verifies that an in-flight message blocks the rest of its group, but not other groups.
func checkInFlightBlocksGroup(ctx context.Context, w *awsEnv) error {
	q, err := w.newFIFOWithTwoGroups(ctx, 3)
	if err != nil {
		return err
	}
	head, err := q.receiveOne(ctx, 60)
	if err != nil {
		return err
	}
	other, err := q.receiveOne(ctx, 60)
	if err != nil {
		return err
	}
	if aws.ToString(head.Body) == "b" { // SQS may serve either group first.
		head, other = other, head
	}
	if got := messageBodies([]sqsMessage{head, other}); !slices.Equal(got, []string{"0", "b"}) {
		return factDisprovedf("received %v, want the head of each group", got)
	}
	if err := q.wantNoMessage(ctx, "while both groups are in flight", 2); err != nil {
		return err
	}
	if err := q.delete(ctx, head); err != nil {
		return err
	}
	next, err := q.receiveOne(ctx, 60)
	if err == nil && messageBodies([]sqsMessage{next})[0] != "1" {
		return factDisprovedf("received %v after deleting the head, want [1]", messageBodies([]sqsMessage{next}))
	}
	return err
}

// checkOrderAfterNack verifies that a group's messages are redelivered in order if they are nacked starting with the
// head.
func checkOrderAfterNack(ctx context.Context, w *awsEnv) error {
	q, err := w.newFIFOWithTwoGroups(ctx, 3)
	if err != nil {
		return err
	}
	ms, err := q.receiveUntilGroup(ctx, "a")
	if err != nil {
		return err
	}
	for _, m := range ms {
		if err := q.changeVisibility(ctx, m, 0); err != nil {
			return err
		}
	}
	again, err := q.receiveAndDelete(ctx, 4)
	if err != nil {
		return err
	}
	if got := bodiesInGroup(again, "a"); !slices.Equal(got, []string{"0", "1", "2"}) {
		return factDisprovedf("the group was redelivered in the order %v", got)
	}
	return nil
}

// checkDelayedHeadBlocksGroup verifies that when the head of a group is nacked with a delay, the rest of the group is
// blocked until the head becomes visible again.
func checkDelayedHeadBlocksGroup(ctx context.Context, w *awsEnv) error {
	q, err := w.newFIFOQueue(ctx)
	if err != nil {
		return err
	}
	for _, body := range []string{"0", "1"} {
		if _, err := q.send(ctx, body, withMessageGroup("a")); err != nil {
			return err
		}
	}
	head, err := q.receiveOne(ctx, 60)
	if err != nil {
		return err
	}
	if err := q.changeVisibility(ctx, head, 6); err != nil {
		return err
	}
	if err := q.wantNoMessage(ctx, "while the head is hidden", 3); err != nil {
		return err
	}
	again, err := q.receiveOne(ctx, 60)
	if err == nil && messageBodies([]sqsMessage{again})[0] != "0" {
		return factDisprovedf("received %v before the head of its group", messageBodies([]sqsMessage{again}))
	}
	return err
}

// checkFIFOStaleHandle verifies that after a redelivery on a FIFO queue, calls with the old receipt handle are either
// accepted or rejected as expired, but cannot delete the message.
func checkFIFOStaleHandle(ctx context.Context, w *awsEnv) error {
	q, err := w.newFIFOQueue(ctx)
	if err != nil {
		return err
	}
	if _, err := q.send(ctx, "x", withMessageGroup("a")); err != nil {
		return err
	}
	older, err := q.receiveOne(ctx, 1)
	if err != nil {
		return err
	}
	if err := sleepContext(ctx, 2*time.Second); err != nil {
		return err
	}
	newer, err := q.receiveOne(ctx, 30)
	if err != nil {
		return err
	}
	if err := wantSuccessOrHandleExpired("deleting with a stale handle", q.delete(ctx, older)); err != nil {
		return err
	}
	if err := wantSuccessOrHandleExpired("changing visibility with a stale handle",
		q.changeVisibility(ctx, older, 20)); err != nil {
		return err
	}
	if err := q.changeVisibility(ctx, newer, 0); err != nil {
		return factDisprovedf("using a stale receipt handle invalidated the current one: %v", err)
	}
	again, err := q.receiveOne(ctx, 30)
	if err != nil {
		return err
	}
	return q.delete(ctx, again)
}

// checkFIFODeleteAfterExpiry verifies that a delete made after the visibility timeout expires, but before redelivery,
// is either accepted or rejected as expired.
func checkFIFODeleteAfterExpiry(ctx context.Context, w *awsEnv) error {
	q, err := w.newFIFOQueue(ctx)
	if err != nil {
		return err
	}
	if _, err := q.send(ctx, "x", withMessageGroup("a")); err != nil {
		return err
	}
	m, err := q.receiveOne(ctx, 1)
	if err != nil {
		return err
	}
	if err := sleepContext(ctx, 3*time.Second); err != nil {
		return err
	}
	return wantSuccessOrHandleExpired("deleting a message after its visibility timeout", q.delete(ctx, m))
}

// checkFIFOAttributes verifies that the system attributes include the group ID, the deduplication ID, and an increasing
// sequence number.
func checkFIFOAttributes(ctx context.Context, w *awsEnv) error {
	q, err := w.newFIFOQueue(ctx)
	if err != nil {
		return err
	}
	const count = 8 // Eight random numbers would be in ascending order only once in 40,320 runs.
	for i := range count {
		if _, err := q.send(ctx, strconv.Itoa(i), withMessageGroup("a", "d"+strconv.Itoa(i))); err != nil {
			return err
		}
	}
	ms, err := q.receiveAndDelete(ctx, count)
	if err != nil {
		return err
	}
	last := ""
	for i, m := range ms {
		n := systemAttributeOf(m, types.MessageSystemAttributeNameSequenceNumber)
		if systemAttributeOf(m, types.MessageSystemAttributeNameMessageGroupId) != "a" ||
			systemAttributeOf(m, types.MessageSystemAttributeNameMessageDeduplicationId) != "d"+strconv.Itoa(i) {
			return factDisprovedf("message %d has the wrong group or deduplication ID: %v", i, m.Attributes)
		}
		if n == "" || len(n) < len(last) || (len(n) == len(last) && n <= last) {
			return factDisprovedf("message %d has sequence number %q, want greater than %q", i, n, last)
		}
		last = n
	}
	return nil
}

// checkFIFORequiresGroup verifies that a FIFO queue rejects a message that lacks a group ID or a deduplication ID.
func checkFIFORequiresGroup(ctx context.Context, w *awsEnv) error {
	q, err := w.newFIFOQueue(ctx)
	if err != nil {
		return err
	}
	_, err = q.send(ctx, "x")
	if err := wantErrorCode("a message without a group", err, "MissingParameter", "InvalidParameterValue"); err != nil {
		return err
	}
	_, err = q.send(ctx, "x", withMessageGroup("a"), func(in *sqs.SendMessageInput) { in.MessageDeduplicationId = nil })
	return wantErrorCode("a message without a deduplication ID", err, "InvalidParameterValue", "MissingParameter")
}

// newFIFOWithDeadLetter returns a FIFO queue with its dead-letter queue and the message that SQS moved there.
func (e *awsEnv) newFIFOWithDeadLetter(
	ctx context.Context, dedup string,
) (q, dead *scratchQueue, before, after sqsMessage, err error) {
	if q, dead, err = e.newQueueWithDLQ(ctx, e.newFIFOQueue); err != nil {
		return nil, nil, before, after, err
	}
	withKey := withAttributes(map[string]types.MessageAttributeValue{"Idempotency-Key": stringMessageAttribute("k")})
	if _, err = q.send(ctx, "x", withMessageGroup("a", dedup), withKey); err != nil {
		return nil, nil, before, after, err
	}
	before, after, err = q.moveToDeadLetters(ctx, dead)
	return q, dead, before, after, err
}

// checkDLQKeepsGroup verifies that a FIFO message keeps its group ID and attributes when SQS dead-letters it, and that
// its group is then unblocked.
func checkDLQKeepsGroup(ctx context.Context, w *awsEnv) error {
	q, _, _, after, err := w.newFIFOWithDeadLetter(ctx, "d1")
	if err != nil {
		return err
	}
	if systemAttributeOf(after, types.MessageSystemAttributeNameMessageGroupId) != "a" ||
		aws.ToString(after.MessageAttributes["Idempotency-Key"].StringValue) != "k" {
		return factDisprovedf("the dead letter has attributes %v and %v", after.Attributes, after.MessageAttributes)
	}
	if _, err := q.send(ctx, "next", withMessageGroup("a")); err != nil {
		return err
	}
	_, err = q.receiveOne(ctx, 30)
	return err
}

// checkDLQReplacesDedupID verifies that when SQS dead-letters a message, it replaces the deduplication ID with the
// message ID.
func checkDLQReplacesDedupID(ctx context.Context, w *awsEnv) error {
	_, _, before, after, err := w.newFIFOWithDeadLetter(ctx, "d1")
	if err != nil {
		return err
	}
	got := systemAttributeOf(after, types.MessageSystemAttributeNameMessageDeduplicationId)
	if got != aws.ToString(before.MessageId) {
		return factDisprovedf("the dead letter has deduplication ID %q (originally d1), want its message ID %s",
			got, aws.ToString(before.MessageId))
	}
	return nil
}

// checkFIFORedrive verifies that a redriven message keeps its group ID and is not dropped as a duplicate of the
// original.
func checkFIFORedrive(ctx context.Context, w *awsEnv) error {
	q, dead, _, after, err := w.newFIFOWithDeadLetter(ctx, "d1")
	if err != nil {
		return err
	}
	if err := dead.changeVisibility(ctx, after, 0); err != nil {
		return err
	}
	again, err := q.redriveAndReceive(ctx, dead)
	if err == nil && systemAttributeOf(again, types.MessageSystemAttributeNameMessageGroupId) != "a" {
		return factDisprovedf("the redriven message lost its group ID; its attributes are %v", again.Attributes)
	}
	return err
}
