package main

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

// newQueueWithInFlightMessage creates a queue, sends a message, and receives it with the given visibility timeout in
// seconds.
func (e *awsEnv) newQueueWithInFlightMessage(ctx context.Context, visibility int32) (*scratchQueue, sqsMessage, error) {
	q, err := e.newQueue(ctx)
	if err != nil {
		return nil, sqsMessage{}, err
	}
	if _, err := q.send(ctx, "x"); err != nil {
		return nil, sqsMessage{}, err
	}
	m, err := q.receiveOne(ctx, visibility)
	return q, m, err
}

// checkReceiveVisibilityTimeout verifies that the visibility timeout in a receive request overrides the queue's
// default.
func checkReceiveVisibilityTimeout(ctx context.Context, w *awsEnv) error {
	q, _, err := w.newQueueWithInFlightMessage(ctx, 4) // The queue's default is 30 s.
	if err != nil {
		return err
	}
	if err := q.wantNoMessage(ctx, "during the visibility timeout", 2); err != nil {
		return err
	}
	start := time.Now()
	m, err := q.receiveOne(ctx, 30)
	if err != nil {
		return err
	}
	if took := time.Since(start); took > 12*time.Second || receiveCount(m) != "2" {
		return factDisprovedf("with a 4 s visibility timeout, redelivery took another %v and had receive count %s",
			took, receiveCount(m))
	}
	return nil
}

// checkChangeVisibility verifies that ChangeMessageVisibility can extend the visibility timeout. The new timeout is
// measured from the time of the call.
func checkChangeVisibility(ctx context.Context, w *awsEnv) error {
	q, m, err := w.newQueueWithInFlightMessage(ctx, 4)
	if err != nil {
		return err
	}
	if err := q.changeVisibility(ctx, m, 10); err != nil {
		return err
	}
	if err := q.wantNoMessage(ctx, "during the extended visibility timeout", 6); err != nil {
		return err
	}
	_, err = q.receiveOne(ctx, 30)
	return err
}

// checkZeroVisibility verifies that setting the visibility timeout to 0 makes a message available immediately.
func checkZeroVisibility(ctx context.Context, w *awsEnv) error {
	q, m, err := w.newQueueWithInFlightMessage(ctx, 600)
	if err != nil {
		return err
	}
	if err := q.changeVisibility(ctx, m, 0); err != nil {
		return err
	}
	_, err = q.receiveOne(ctx, 30)
	return err
}

const twelveHours = 43200

// checkMaxTotalVisibility verifies that the visibility timeout cannot be extended beyond 12 hours after the receive.
// The message must stay in flight, and neither the error's code nor its text may suggest an expired receipt handle.
func checkMaxTotalVisibility(ctx context.Context, w *awsEnv) error {
	q, m, err := w.newQueueWithInFlightMessage(ctx, 60)
	if err != nil {
		return err
	}
	if err := sleepContext(ctx, 3*time.Second); err != nil {
		return err
	}
	err = q.changeVisibility(ctx, m, twelveHours)
	const tooLong = "a visibility timeout that expires 12 h and 3 s after the receive"
	if e := wantErrorCode(tooLong, err, "InvalidParameterValue"); e != nil {
		return e
	}
	if isHandleExpired(err) {
		return factDisprovedf("the adapter would mistake this error for an expired handle: %v", err)
	}
	if err := q.changeVisibility(ctx, m, twelveHours-60); err != nil { // the remaining time, minus a margin
		return factDisprovedf("after the rejected extension, a shorter one also failed: %v", err)
	}
	return q.delete(ctx, m)
}

// checkMaxReceiveVisibility verifies that both ChangeMessageVisibility and ReceiveMessage reject a visibility timeout
// of more than 12 hours.
func checkMaxReceiveVisibility(ctx context.Context, w *awsEnv) error {
	q, m, err := w.newQueueWithInFlightMessage(ctx, 60)
	if err != nil {
		return err
	}
	err = q.changeVisibility(ctx, m, twelveHours+1)
	if err := wantErrorCode("a visibility timeout of 43,201 s", err, "InvalidParameterValue"); err != nil {
		return err
	}
	_, err = q.poll(ctx, 1, twelveHours+1, 0)
	return wantErrorCode("a receive with a visibility timeout of 43,201 s", err, "InvalidParameterValue")
}

// checkLongPollWakesOnExpiry verifies that a pending long poll returns when a message's visibility timeout expires.
func checkLongPollWakesOnExpiry(ctx context.Context, w *awsEnv) error {
	q, _, err := w.newQueueWithInFlightMessage(ctx, 3)
	if err != nil {
		return err
	}
	start := time.Now()
	if _, err := q.receiveOne(ctx, 30); err != nil {
		return err
	}
	if took := time.Since(start); took > 15*time.Second {
		return factDisprovedf("the poll returned after %v, but the message was visible after 3 s", took)
	}
	return nil
}

// checkQueueAttributes verifies that GetQueueAttributes returns the configured settings, or their defaults, as strings.
func checkQueueAttributes(ctx context.Context, w *awsEnv) error {
	want := map[string]string{
		"VisibilityTimeout": "77", "MessageRetentionPeriod": "1209600", "MaximumMessageSize": "2048",
	}
	var list []string
	for name, v := range want {
		list = append(list, name, v)
	}
	q, err := w.newQueue(ctx, list...)
	if err != nil {
		return err
	}
	got, err := q.attributes(ctx)
	if err != nil {
		return err
	}
	for name, v := range want {
		if got[name] != v {
			return factDisprovedf("%s was set to %s but is reported as %q", name, v, got[name])
		}
	}
	plain, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	if got, err = plain.attributes(ctx); err != nil {
		return err
	}
	defaults := map[string]string{
		"VisibilityTimeout": "30", "MessageRetentionPeriod": "345600",
		"MaximumMessageSize": strconv.Itoa(maxMessageBytes),
	}
	for name, v := range defaults {
		if got[name] != v {
			return factDisprovedf("%s of a new queue is %q, want %s", name, got[name], v)
		}
	}
	return nil
}

type sqsMessage = types.Message

// checkMalformedHandle verifies that a malformed receipt handle is rejected as invalid.
func checkMalformedHandle(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	m := sqsMessage{ReceiptHandle: aws.String("this is no handle")}
	err = q.delete(ctx, m)
	if err := wantErrorCode("deleting with a malformed handle", err, "ReceiptHandleIsInvalid"); err != nil {
		return err
	}
	return wantErrorCode("changing visibility with a malformed handle",
		q.changeVisibility(ctx, m, 10), "ReceiptHandleIsInvalid")
}

// checkDeleteTwice verifies that deleting an already deleted message succeeds.
func checkDeleteTwice(ctx context.Context, w *awsEnv) error {
	q, m, err := w.newQueueWithInFlightMessage(ctx, 30)
	if err != nil {
		return err
	}
	if err := q.delete(ctx, m); err != nil {
		return err
	}
	if err := q.delete(ctx, m); err != nil {
		return factDisprovedf("the second delete failed: %v", err)
	}
	failed, err := q.deleteBatch(ctx, m)
	if err == nil && len(failed) > 0 {
		return factDisprovedf("the third delete, sent in a batch, failed: %s %s",
			aws.ToString(failed[0].Code), aws.ToString(failed[0].Message))
	}
	return err
}

// checkVisibilityAfterDelete verifies that changing a deleted message's visibility fails with an expired-handle error.
func checkVisibilityAfterDelete(ctx context.Context, w *awsEnv) error {
	q, m, err := w.newQueueWithInFlightMessage(ctx, 30)
	if err != nil {
		return err
	}
	if err := q.delete(ctx, m); err != nil {
		return err
	}
	return wantHandleExpired("changing a deleted message's visibility", q.changeVisibility(ctx, m, 10))
}

// checkVisibilityAfterExpiry verifies that a visibility change made after the timeout expires, but before redelivery,
// is either accepted or rejected as expired.
func checkVisibilityAfterExpiry(ctx context.Context, w *awsEnv) error {
	q, m, err := w.newQueueWithInFlightMessage(ctx, 1)
	if err != nil {
		return err
	}
	if err := sleepContext(ctx, 3*time.Second); err != nil {
		return err
	}
	return wantSuccessOrHandleExpired("changing an expired visibility timeout", q.changeVisibility(ctx, m, 10))
}

// checkDeleteAfterExpiry verifies that on a standard queue, a delete made after the visibility timeout expires, but
// before redelivery, either removes the message or is rejected as expired.
func checkDeleteAfterExpiry(ctx context.Context, w *awsEnv) error {
	q, m, err := w.newQueueWithInFlightMessage(ctx, 1)
	if err != nil {
		return err
	}
	if err := sleepContext(ctx, 3*time.Second); err != nil {
		return err
	}
	if err := q.delete(ctx, m); err != nil {
		return wantSuccessOrHandleExpired("deleting a message after its visibility timeout", err)
	}
	return q.wantNoMessage(ctx, "after the delete succeeded", 3)
}

// checkStaleHandle verifies that after a redelivery, calls with the old receipt handle are either accepted or rejected
// as expired.
func checkStaleHandle(ctx context.Context, w *awsEnv) error {
	q, older, err := w.newQueueWithInFlightMessage(ctx, 1)
	if err != nil {
		return err
	}
	newer, err := q.receiveOne(ctx, 30)
	if err != nil {
		return err
	}
	if err := wantSuccessOrHandleExpired("changing visibility with a stale handle",
		q.changeVisibility(ctx, older, 20)); err != nil {
		return err
	}
	if err := wantSuccessOrHandleExpired("deleting with a stale handle", q.delete(ctx, older)); err != nil {
		return err
	}
	return wantSuccessOrHandleExpired("deleting with the current handle after using a stale one", q.delete(ctx, newer))
}

// isHandleExpired reports whether err indicates an expired receipt handle, mirroring adapters/sqs/errors.go. SQS also
// returns InvalidParameterValue when the handle is still valid, so for that code the error text has to be inspected.
func isHandleExpired(err error) bool {
	switch errorCode(err) {
	case "ReceiptHandleIsInvalid", "MessageNotInflight":
		return true
	case "InvalidParameterValue":
		said := strings.ToLower(err.Error())
		return strings.Contains(said, "receipthandle") || strings.Contains(said, "receipt handle")
	}
	return false
}
