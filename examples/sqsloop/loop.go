package main

import (
	"context"
	"log/slog"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/dedupe"
)

const (
	callTimeout       = 30 * time.Second // for one refund, or one call to SQS
	receivePause      = 5 * time.Second  // after a receive has failed
	pollSeconds       = 20               // the longest poll that SQS allows
	visibilityTimeout = 2 * time.Minute  // covers the refund, the writing of its outcome, and the delete
	maxDelay          = 11 * time.Hour   // SQS hides a message for at most 12 hours after the receive
	giveUpAfter       = 24 * time.Hour   // keep it below the queue's retention, after which SQS drops the message
	maxAttributes     = 10               // of one SQS message
)

// A loop receives refunds, and pays each once. It deletes a message only after [dedupe.Do] has said so, or after its
// copy is in the dead-letter queue. So a crash at any point causes a redelivery, and loses nothing.
type loop struct {
	sqs                *sqs.Client
	queue, deadLetters string // URLs
	dedupe             *dedupe.Client
	refunds            refundTable
	pay                func(ctx context.Context, downstreamKey string, r refund) (string, error)
	log                *slog.Logger
}

// run handles messages until ctx ends. For more throughput, call it from several goroutines.
func (l *loop) run(ctx context.Context) {
	for ctx.Err() == nil {
		messages, err := l.receive(ctx)
		if err != nil && ctx.Err() == nil {
			l.log.ErrorContext(ctx, "cannot receive", "err", err)
			select {
			case <-ctx.Done():
			case <-time.After(receivePause):
			}
		}
		for _, m := range messages {
			l.handle(context.WithoutCancel(ctx), m) // Canceling mid-refund would leave the outcome unknown.
		}
	}
}

// receive takes one message. In a batch, messages could outwait their visibility timeout or overtake a failed one.
func (l *loop) receive(ctx context.Context) ([]types.Message, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	out, err := l.sqs.ReceiveMessage(ctx, &sqs.ReceiveMessageInput{
		QueueUrl: &l.queue, MaxNumberOfMessages: 1, WaitTimeSeconds: pollSeconds,
		VisibilityTimeout:           int32(visibilityTimeout.Seconds()),
		MessageAttributeNames:       []string{"All"},
		MessageSystemAttributeNames: []types.MessageSystemAttributeName{types.MessageSystemAttributeNameAll},
	})
	if err != nil {
		return nil, err
	}
	return out.Messages, nil
}

// handle runs one message, and then deletes, delays or dead-letters it, as the reply says.
func (l *loop) handle(ctx context.Context, m types.Message) {
	log := l.log.With("message_id", aws.ToString(m.MessageId))
	reply, err := l.refund(ctx, m)
	if reply.Action == dedupe.ActionRetry &&
		time.Since(timeAttribute(m, "ApproximateFirstReceiveTimestamp")) > giveUpAfter {
		reply.Action = dedupe.ActionDeadLetter
	}
	if err != nil {
		log.WarnContext(ctx, "refund", "err", err, "action", reply.Action.String())
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	switch reply.Action {
	case dedupe.ActionAck:
		err = l.delete(ctx, m)
	case dedupe.ActionRetry:
		err = l.delay(ctx, m, max(reply.RetryAfter, minDelay(m)))
	case dedupe.ActionDeadLetter:
		err = l.deadLetter(ctx, m)
	}
	if err != nil {
		log.ErrorContext(ctx, "the message will return after its visibility timeout", "err", err)
	}
}

func (l *loop) delete(ctx context.Context, m types.Message) error {
	_, err := l.sqs.DeleteMessage(ctx, &sqs.DeleteMessageInput{QueueUrl: &l.queue, ReceiptHandle: m.ReceiptHandle})
	return err
}

// minDelay is 1, 4, 16 or more visibility timeouts, up to an hour. Each retry costs a receive, so waits of seconds
// would use up the queue's maxReceiveCount in a short outage.
func minDelay(m types.Message) time.Duration {
	receives, _ := strconv.Atoi(m.Attributes["ApproximateReceiveCount"])
	delay := visibilityTimeout
	for ; receives > 1 && delay < time.Hour; receives-- {
		delay *= 4
	}
	return min(delay, time.Hour)
}

// delay hides a message for d. It rounds up, so that the message does not return too soon.
func (l *loop) delay(ctx context.Context, m types.Message, d time.Duration) error {
	_, err := l.sqs.ChangeMessageVisibility(ctx, &sqs.ChangeMessageVisibilityInput{
		QueueUrl: &l.queue, ReceiptHandle: m.ReceiptHandle,
		VisibilityTimeout: int32(min(d, maxDelay).Seconds()) + 1,
	})
	return err
}

// deadLetter sends the copy first, so a crash in between loses nothing.
func (l *loop) deadLetter(ctx context.Context, m types.Message) error {
	attributes := map[string]types.MessageAttributeValue{}
	if len(m.MessageAttributes) < maxAttributes { // The copy keeps its age, so Do can reject a late redrive.
		sent := timeAttribute(m, "SentTimestamp").Format(time.RFC3339)
		attributes[createdAttribute] = types.MessageAttributeValue{DataType: aws.String("String"), StringValue: &sent}
	}
	maps.Copy(attributes, m.MessageAttributes)
	in := &sqs.SendMessageInput{QueueUrl: &l.deadLetters, MessageBody: m.Body, MessageAttributes: attributes}
	if strings.HasSuffix(l.deadLetters, ".fifo") {
		in.MessageGroupId = aws.String(m.Attributes["MessageGroupId"])
		in.MessageDeduplicationId = m.MessageId
	}
	if _, err := l.sqs.SendMessage(ctx, in); err != nil {
		return err
	}
	return l.delete(ctx, m)
}
