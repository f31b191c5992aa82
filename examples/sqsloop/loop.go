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
	callTimeout       = 30 * time.Second // timeout for one refund or one SQS call
	receivePause      = 5 * time.Second  // how long to wait after a failed receive
	pollSeconds       = 20               // the longest poll that SQS allows
	visibilityTimeout = 2 * time.Minute  // long enough to pay, store the outcome and delete the message
	maxDelay          = 11 * time.Hour   // SQS hides a message for at most 12 hours after the receive
	giveUpAfter       = 24 * time.Hour   // must be below the queue's retention period, or SQS drops the message
	maxAttributes     = 10               // the SQS limit on attributes per message
)

// A loop receives refund requests and pays each one once. It deletes a message only when [dedupe.Do] tells it to, or
// after copying it to the dead-letter queue, so a crash at any point causes a redelivery rather than a lost message.
type loop struct {
	sqs                *sqs.Client
	queue, deadLetters string // URLs
	dedupe             *dedupe.Client
	refunds            refundTable
	pay                func(ctx context.Context, downstreamKey string, r refund) (string, error)
	log                *slog.Logger
}

// run handles messages until ctx is done. For more throughput, call it from several goroutines.
func (l *loop) run(ctx context.Context) {
	for ctx.Err() == nil {
		messages, err := l.receive(ctx)
		if err != nil && ctx.Err() == nil {
			l.log.ErrorContext(ctx, "cannot receive messages", "err", err)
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

// receive fetches one message at a time. In a batch, a message's visibility timeout could expire while it waits its
// turn, or the message could overtake an earlier one that failed.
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

// handle processes one message and then deletes, delays or dead-letters it, depending on the reply's Action.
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
		log.ErrorContext(ctx, "the message will be redelivered after its visibility timeout", "err", err)
	}
}

func (l *loop) delete(ctx context.Context, m types.Message) error {
	_, err := l.sqs.DeleteMessage(ctx, &sqs.DeleteMessageInput{QueueUrl: &l.queue, ReceiptHandle: m.ReceiptHandle})
	return err
}

// minDelay returns the minimum retry delay, which starts at one visibility timeout and quadruples with each receive, up
// to an hour. Each retry counts toward the queue's maxReceiveCount, so delays of a few seconds would exhaust it during
// a short outage.
func minDelay(m types.Message) time.Duration {
	receives, _ := strconv.Atoi(m.Attributes["ApproximateReceiveCount"])
	delay := visibilityTimeout
	for ; receives > 1 && delay < time.Hour; receives-- {
		delay *= 4
	}
	return min(delay, time.Hour)
}

// delay hides a message for d, rounded up so that the message is not redelivered too soon.
func (l *loop) delay(ctx context.Context, m types.Message, d time.Duration) error {
	_, err := l.sqs.ChangeMessageVisibility(ctx, &sqs.ChangeMessageVisibilityInput{
		QueueUrl: &l.queue, ReceiptHandle: m.ReceiptHandle,
		VisibilityTimeout: int32(min(d, maxDelay).Seconds()) + 1,
	})
	return err
}

// deadLetter moves m to the dead-letter queue. It sends the copy before deleting the original, so a crash in between
// loses nothing.
func (l *loop) deadLetter(ctx context.Context, m types.Message) error {
	attributes := map[string]types.MessageAttributeValue{}
	if len(m.MessageAttributes) < maxAttributes { // Preserve the send time so that Do can reject a late redrive.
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
