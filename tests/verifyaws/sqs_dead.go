package main

import (
	"context"
	"encoding/json"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

func getQueueURLInput(name, account string) *sqs.GetQueueUrlInput {
	return &sqs.GetQueueUrlInput{QueueName: &name, QueueOwnerAWSAccountId: &account}
}

// checkRedrivePolicy verifies that a queue reports its redrive policy as JSON containing the target ARN and
// maxReceiveCount, which may be a number or a string.
func checkRedrivePolicy(ctx context.Context, w *awsEnv) error {
	q, dead, err := w.newQueueWithDLQ(ctx, w.newQueue)
	if err != nil {
		return err
	}
	attrs, err := q.attributes(ctx)
	if err != nil {
		return err
	}
	target, err := dead.attributes(ctx)
	if err != nil {
		return err
	}
	var p struct {
		Target string      `json:"deadLetterTargetArn"`
		Max    json.Number `json:"maxReceiveCount"`
	}
	if err := json.Unmarshal([]byte(attrs["RedrivePolicy"]), &p); err != nil {
		return factDisprovedf("cannot parse the redrive policy %q", attrs["RedrivePolicy"])
	}
	if p.Target != target["QueueArn"] || p.Max.String() != "1" {
		return factDisprovedf("got policy %q, want target %s and count 1", attrs["RedrivePolicy"], target["QueueArn"])
	}
	return nil
}

// checkDLQKeepsMessage verifies that SQS dead-letters a message that exceeds maxReceiveCount, preserving its body and
// attributes.
func checkDLQKeepsMessage(ctx context.Context, w *awsEnv) error {
	q, dead, err := w.newQueueWithDLQ(ctx, w.newQueue)
	if err != nil {
		return err
	}
	withKey := withAttributes(map[string]types.MessageAttributeValue{"Idempotency-Key": stringMessageAttribute("k")})
	if _, err := q.send(ctx, "x", withKey); err != nil {
		return err
	}
	_, after, err := q.moveToDeadLetters(ctx, dead)
	if err != nil {
		return err
	}
	if aws.ToString(after.Body) != "x" || aws.ToString(after.MessageAttributes["Idempotency-Key"].StringValue) != "k" {
		return factDisprovedf("the dead letter has body %q and attributes %v",
			aws.ToString(after.Body), after.MessageAttributes)
	}
	return nil
}

// checkDLQKeepsSentTimestamp verifies that a message dead-lettered from a standard queue keeps its SentTimestamp.
func checkDLQKeepsSentTimestamp(ctx context.Context, w *awsEnv) error {
	q, dead, err := w.newQueueWithDLQ(ctx, w.newQueue)
	if err != nil {
		return err
	}
	if _, err := q.send(ctx, "x"); err != nil {
		return err
	}
	if err := sleepContext(ctx, 2*time.Second); err != nil {
		return err
	}
	before, after, err := q.moveToDeadLetters(ctx, dead)
	if err != nil {
		return err
	}
	a, err := sentAt(before)
	if err != nil {
		return err
	}
	b, err := sentAt(after)
	if err == nil && a != b {
		return factDisprovedf("SentTimestamp changed from %d to %d when the message was dead-lettered", a, b)
	}
	return err
}

// checkDLQReportsSourceQueue verifies that a message that SQS has dead-lettered carries the ARN of its source queue.
func checkDLQReportsSourceQueue(ctx context.Context, w *awsEnv) error {
	q, dead, err := w.newQueueWithDLQ(ctx, w.newQueue)
	if err != nil {
		return err
	}
	attrs, err := q.attributes(ctx)
	if err != nil {
		return err
	}
	if _, err := q.send(ctx, "x"); err != nil {
		return err
	}
	_, after, err := q.moveToDeadLetters(ctx, dead)
	if err != nil {
		return err
	}
	got := systemAttributeOf(after, types.MessageSystemAttributeNameDeadLetterQueueSourceArn)
	if want := attrs["QueueArn"]; got != want {
		return factDisprovedf("the dead letter has DeadLetterQueueSourceArn %q, want %s", got, want)
	}
	return nil
}

// redriveAndReceive redrives the dead-letter queue and returns the first message that arrives back in q.
func (q *scratchQueue) redriveAndReceive(ctx context.Context, dead *scratchQueue) (sqsMessage, error) {
	attrs, err := dead.attributes(ctx)
	if err != nil {
		return sqsMessage{}, err
	}
	move := &sqs.StartMessageMoveTaskInput{SourceArn: aws.String(attrs["QueueArn"])}
	if _, err := q.w.sqs.StartMessageMoveTask(ctx, move); err != nil {
		return sqsMessage{}, err
	}
	for range 3 { // On AWS, a move task takes several seconds to start.
		ms, err := q.poll(ctx, 1, 30, pollTime)
		if err != nil || len(ms) > 0 {
			return firstMessageOrZero(ms), err
		}
	}
	return sqsMessage{}, factDisprovedf("no message arrived within a minute of the redrive")
}

func firstMessageOrZero(ms []sqsMessage) sqsMessage {
	if len(ms) == 0 {
		return sqsMessage{}
	}
	return ms[0]
}

// checkRedriveAssignsNewID verifies that a redriven message gets a new ID and SentTimestamp, but keeps its attributes.
func checkRedriveAssignsNewID(ctx context.Context, w *awsEnv) error {
	q, dead, err := w.newQueueWithDLQ(ctx, w.newQueue)
	if err != nil {
		return err
	}
	id, err := q.send(
		ctx, "x", withAttributes(
			map[string]types.MessageAttributeValue{"Idempotency-Key": stringMessageAttribute("k")},
		),
	)
	if err != nil {
		return err
	}
	before, after, err := q.moveToDeadLetters(ctx, dead)
	if err != nil {
		return err
	}
	if err := dead.changeVisibility(ctx, after, 0); err != nil {
		return err
	}
	again, err := q.redriveAndReceive(ctx, dead)
	if err != nil {
		return err
	}
	a, err := sentAt(before)
	if err != nil {
		return err
	}
	b, err := sentAt(again)
	if err != nil {
		return err
	}
	if aws.ToString(again.MessageId) == id || b <= a ||
		aws.ToString(again.MessageAttributes["Idempotency-Key"].StringValue) != "k" {
		return factDisprovedf("the redriven message has ID %s (was %s), SentTimestamp %d (was %d), attributes %v",
			aws.ToString(again.MessageId), id, b, a, again.MessageAttributes)
	}
	return nil
}

// checkDLQTypeMustMatch verifies that a standard queue cannot have a FIFO dead-letter queue.
func checkDLQTypeMustMatch(ctx context.Context, w *awsEnv) error {
	dead, err := w.newFIFOQueue(ctx)
	if err != nil {
		return err
	}
	attrs, err := dead.attributes(ctx)
	if err != nil {
		return err
	}
	_, err = w.newQueue(ctx, "RedrivePolicy", `{"deadLetterTargetArn":"`+attrs["QueueArn"]+`","maxReceiveCount":"1"}`)
	return wantErrorCode("a standard queue with a FIFO dead-letter queue", err,
		"InvalidParameterValue", "InvalidAttributeValue", "InvalidParameterCombination")
}
