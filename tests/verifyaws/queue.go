package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

// scratchQueue is a queue that belongs to one check.
type scratchQueue struct {
	w         *awsEnv
	name, url string
	fifo      bool
}

// newQueue creates a standard queue. The attributes are alternating names and values.
func (e *awsEnv) newQueue(ctx context.Context, attributes ...string) (*scratchQueue, error) {
	return e.createQueue(ctx, &scratchQueue{w: e, name: e.uniqueName()}, attributes)
}

// newFIFOQueue is like newQueue, but creates a FIFO queue.
func (e *awsEnv) newFIFOQueue(ctx context.Context, attributes ...string) (*scratchQueue, error) {
	return e.createQueue(ctx, &scratchQueue{w: e, name: e.uniqueName() + ".fifo", fifo: true},
		append(attributes, "FifoQueue", "true"))
}

func (e *awsEnv) createQueue(ctx context.Context, q *scratchQueue, attributes []string) (*scratchQueue, error) {
	in := &sqs.CreateQueueInput{QueueName: &q.name, Tags: map[string]string{tagName: tagValue}}
	if len(attributes) > 0 {
		in.Attributes = map[string]string{}
	}
	for i := 0; i < len(attributes); i += 2 {
		in.Attributes[attributes[i]] = attributes[i+1]
	}
	e.trackQueue(q.name)
	out, err := e.sqs.CreateQueue(ctx, in)
	if err != nil {
		return nil, fmt.Errorf("creating a queue: %w", err)
	}
	q.url = aws.ToString(out.QueueUrl)
	// "you must wait at least one second after the queue is created to be able to use the queue":
	// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_CreateQueue.html
	return q, sleepContext(ctx, time.Second)
}

// withMessageGroup puts a message into a FIFO group. Its deduplication id is unique unless one is given.
func withMessageGroup(name string, dedup ...string) func(*sqs.SendMessageInput) {
	return func(in *sqs.SendMessageInput) {
		in.MessageGroupId = &name
		if len(dedup) > 0 {
			in.MessageDeduplicationId = &dedup[0]
		}
	}
}

// send sends a message and returns its ID.
func (q *scratchQueue) send(
	ctx context.Context, body string, with ...func(*sqs.SendMessageInput),
) (id string, err error) {
	in := &sqs.SendMessageInput{QueueUrl: &q.url, MessageBody: &body}
	if q.fifo {
		in.MessageDeduplicationId = aws.String(q.w.uniqueName())
	}
	for _, f := range with {
		f(in)
	}
	out, err := q.w.sqs.SendMessage(ctx, in)
	if err != nil {
		return "", err
	}
	return aws.ToString(out.MessageId), nil
}

// poll receives messages the way the adapter does, with all attributes and an explicit visibility timeout.
func (q *scratchQueue) poll(ctx context.Context, most, visibility, wait int32) ([]types.Message, error) {
	out, err := q.w.sqs.ReceiveMessage(ctx, &sqs.ReceiveMessageInput{
		QueueUrl: &q.url, MaxNumberOfMessages: most, VisibilityTimeout: visibility, WaitTimeSeconds: wait,
		MessageAttributeNames:       []string{"All"},
		MessageSystemAttributeNames: []types.MessageSystemAttributeName{types.MessageSystemAttributeNameAll},
	}, func(o *sqs.Options) { o.Retryer = aws.NopRetryer{} })
	if err != nil {
		return nil, fmt.Errorf("receiving: %w", err)
	}
	return out.Messages, nil
}

// pollTime is how long to wait for a message, in seconds.
const pollTime = 20

// receiveOne receives one message with the given visibility timeout in seconds.
func (q *scratchQueue) receiveOne(ctx context.Context, visibility int32) (types.Message, error) {
	ms, err := q.poll(ctx, 1, visibility, pollTime)
	if err != nil {
		return types.Message{}, err
	}
	if len(ms) != 1 {
		return types.Message{}, factDisprovedf("no message arrived within %d s", pollTime)
	}
	return ms[0], nil
}

// receiveSeveral polls until it has received n messages.
func (q *scratchQueue) receiveSeveral(ctx context.Context, n int, visibility int32) ([]types.Message, error) {
	var got []types.Message
	for end := time.Now().Add(pollTime * time.Second); len(got) < n; {
		if time.Now().After(end) {
			return got, factDisprovedf("%d of %d messages arrived within %d s", len(got), n, pollTime)
		}
		ms, err := q.poll(ctx, int32(min(n-len(got), 10)), visibility, 2) //nolint:gosec // capped at 10
		if err != nil {
			return got, err
		}
		got = append(got, ms...)
	}
	return got, nil
}

// wantNoMessage checks that no message arrives within wait seconds.
func (q *scratchQueue) wantNoMessage(ctx context.Context, what string, wait int32) error {
	ms, err := q.poll(ctx, 10, 30, wait)
	if err == nil && len(ms) > 0 {
		return factDisprovedf("%s: received an unexpected message (%q, receive count %s)",
			what, aws.ToString(ms[0].Body), receiveCount(ms[0]))
	}
	return err
}

func (q *scratchQueue) changeVisibility(ctx context.Context, m types.Message, seconds int32) error {
	_, err := q.w.sqs.ChangeMessageVisibility(ctx, &sqs.ChangeMessageVisibilityInput{
		QueueUrl: &q.url, ReceiptHandle: m.ReceiptHandle, VisibilityTimeout: seconds,
	})
	return err
}

func (q *scratchQueue) delete(ctx context.Context, m types.Message) error {
	_, err := q.w.sqs.DeleteMessage(ctx, &sqs.DeleteMessageInput{QueueUrl: &q.url, ReceiptHandle: m.ReceiptHandle})
	return err
}

func (q *scratchQueue) attributes(ctx context.Context) (map[string]string, error) {
	out, err := q.w.sqs.GetQueueAttributes(ctx, &sqs.GetQueueAttributesInput{
		QueueUrl: &q.url, AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameAll},
	})
	if err != nil {
		return nil, err
	}
	return out.Attributes, nil
}

// newQueueWithDLQ creates a queue with a dead-letter queue and a maxReceiveCount of 1.
func (e *awsEnv) newQueueWithDLQ(
	ctx context.Context, create func(context.Context, ...string) (*scratchQueue, error),
) (q, dead *scratchQueue, err error) {
	return e.newQueueWithReceiveLimit(ctx, create, 1)
}

func (e *awsEnv) newQueueWithReceiveLimit(
	ctx context.Context, create func(context.Context, ...string) (*scratchQueue, error), receives int,
) (q, dead *scratchQueue, err error) {
	if dead, err = create(ctx, "MessageRetentionPeriod", "1209600"); err != nil {
		return nil, nil, err
	}
	attrs, err := dead.attributes(ctx)
	if err != nil {
		return nil, nil, err
	}
	policy, err := json.Marshal(map[string]any{"deadLetterTargetArn": attrs["QueueArn"], "maxReceiveCount": receives})
	if err != nil {
		return nil, nil, err
	}
	q, err = create(ctx, "RedrivePolicy", string(policy))
	return q, dead, err
}

// moveToDeadLetters moves a message to the dead-letter queue by receiving it, releasing it and receiving again.
// It returns the message before and after the move.
func (q *scratchQueue) moveToDeadLetters(
	ctx context.Context, dead *scratchQueue,
) (before, after types.Message, err error) {
	if before, err = q.receiveOne(ctx, 30); err != nil {
		return before, after, err
	}
	if err = q.changeVisibility(ctx, before, 0); err != nil {
		return before, after, err
	}
	if err = q.wantNoMessage(ctx, "after its last allowed receive", 2); err != nil {
		return before, after, err
	}
	after, err = dead.receiveOne(ctx, 30)
	return before, after, err
}

func systemAttributeOf(m types.Message, name types.MessageSystemAttributeName) string {
	return m.Attributes[string(name)]
}

func receiveCount(m types.Message) string {
	return systemAttributeOf(m, types.MessageSystemAttributeNameApproximateReceiveCount)
}

func sentAt(m types.Message) (int64, error) {
	ms, err := strconv.ParseInt(systemAttributeOf(m, types.MessageSystemAttributeNameSentTimestamp), 10, 64)
	if err != nil {
		return 0, factDisprovedf("invalid SentTimestamp %q",
			systemAttributeOf(m, types.MessageSystemAttributeNameSentTimestamp))
	}
	return ms, nil
}

// messageBodies returns the bodies of ms, in order.
func messageBodies(ms []types.Message) (list []string) {
	for _, m := range ms {
		list = append(list, aws.ToString(m.Body))
	}
	return list
}

// wantSuccessOrHandleExpired checks that a call with an old handle succeeded, or failed in a way that the adapter
// treats as a lost message.
func wantSuccessOrHandleExpired(what string, err error) error {
	if err == nil || isHandleExpired(err) {
		return nil
	}
	if code := errorCode(err); code != "" {
		return factDisprovedf("%s was rejected with %s (%v), which the adapter does not recognize as an expired handle",
			what, code, err)
	}
	return err
}

// wantHandleExpired is like wantSuccessOrHandleExpired, but requires the call to fail.
func wantHandleExpired(what string, err error) error {
	if err == nil {
		return factDisprovedf("%s was accepted", what)
	}
	return wantSuccessOrHandleExpired(what, err)
}
