package server

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/tests/bench/task"
)

const (
	table           = "operations"
	queue           = "refunds"
	deadLetterQueue = "refunds-dead"
)

// An AWSBackend provides an SQS queue and a DynamoDB table. Each run gets a new backend so that data left over from an
// earlier run cannot skew its results.
type AWSBackend struct {
	server   *awstest.Server
	listener *awstest.Listener
	client   *sqs.Client
	url      string // queue URL

	// DynamoDB usage incurred during setup, which is subtracted from the run's statistics.
	units    float64
	requests int
}

// NewAWSBackend serves a queue and a table on the loopback interface and populates them as specified by req.
func NewAWSBackend(ctx context.Context, req Request) (*AWSBackend, error) {
	c := &AWSBackend{server: awstest.New()}
	var err error
	c.listener, err = c.server.Listen("127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	if err := c.fill(ctx, req); err != nil {
		c.Close()
		return nil, err
	}
	c.addLatency(req.Latency, func(call awstest.Call) bool { return call.Service == "dynamodb" })
	c.addLatency(req.Receives, func(call awstest.Call) bool { return call.Operation == "ReceiveMessage" })
	c.addLatency(req.Deletes, func(call awstest.Call) bool {
		return call.Service == "sqs" && call.Operation != "ReceiveMessage"
	})
	u := c.server.Usage(table)
	c.units = u.Write
	c.requests = u.Requests
	c.server.ResetCalls()
	return c, nil
}

func (b *AWSBackend) addLatency(d time.Duration, match func(awstest.Call) bool) {
	if d > 0 {
		f := awstest.Delay("", d, 0)
		f.Match = match
		b.server.Inject(f)
	}
}

func (b *AWSBackend) fill(ctx context.Context, req Request) error {
	cfg := task.Task{Endpoint: b.listener.URL()}.AWSConfig()
	cfg.HTTPClient = b.server.Client() // Call the server in process, bypassing the network.
	tables := dynamodb.NewFromConfig(cfg)
	if _, err := dynamo.Setup(ctx, tables, table); err != nil {
		return err
	}
	if err := b.prefillTable(ctx, tables, req.Records); err != nil {
		return err
	}
	b.client = sqs.NewFromConfig(cfg)
	if err := b.createQueues(ctx, cmp.Or(req.Visibility, defaultVisibility)); err != nil {
		return err
	}
	return sendMessages(ctx, b.client, b.url, req.Messages)
}

const defaultVisibility = 30 * time.Second

func (b *AWSBackend) createQueues(ctx context.Context, visibility time.Duration) error {
	dead, err := b.client.CreateQueue(ctx, &sqs.CreateQueueInput{QueueName: aws.String(deadLetterQueue)})
	if err != nil {
		return fmt.Errorf("creating the dead-letter queue: %w", err)
	}
	arn, err := b.client.GetQueueAttributes(ctx, &sqs.GetQueueAttributesInput{
		QueueUrl: dead.QueueUrl, AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameQueueArn},
	})
	if err != nil {
		return fmt.Errorf("getting the dead-letter queue's ARN: %w", err)
	}
	policy := fmt.Sprintf(`{"deadLetterTargetArn":%q,"maxReceiveCount":"100"}`, arn.Attributes["QueueArn"])
	attributes := map[string]string{
		"RedrivePolicy":     policy,
		"VisibilityTimeout": strconv.Itoa(int(visibility.Seconds())),
	}
	made, err := b.client.CreateQueue(ctx, &sqs.CreateQueueInput{QueueName: aws.String(queue), Attributes: attributes})
	if err != nil {
		return fmt.Errorf("creating the queue: %w", err)
	}
	b.url = aws.ToString(made.QueueUrl)
	return nil
}

// SendMessage adds one message with an idempotency key.
func (b *AWSBackend) SendMessage(ctx context.Context, key, body string) error {
	input := &sqs.SendMessageInput{QueueUrl: &b.url, MessageBody: &body, MessageAttributes: keyAttribute(key)}
	if _, err := b.client.SendMessage(ctx, input); err != nil {
		return fmt.Errorf("sending: %w", err)
	}
	return nil
}

// QueuedAndDeadKeys returns the idempotency keys of the messages in the queue, including in-flight messages, and of
// those in the dead-letter queue.
func (b *AWSBackend) QueuedAndDeadKeys() (queued, deadLetters []string) {
	for _, m := range b.server.Messages(queue) {
		queued = append(queued, m.Attributes[task.KeyAttribute])
	}
	for _, m := range b.server.Messages(deadLetterQueue) {
		deadLetters = append(deadLetters, m.Attributes[task.KeyAttribute])
	}
	return queued, deadLetters
}

func keyAttribute(key string) map[string]types.MessageAttributeValue {
	return map[string]types.MessageAttributeValue{
		task.KeyAttribute: {DataType: aws.String("String"), StringValue: &key},
	}
}

func sendMessages(ctx context.Context, client *sqs.Client, url string, messages int) error {
	for i := 0; i < messages; {
		var entries []types.SendMessageBatchRequestEntry
		for ; i < messages && len(entries) < 10; i++ {
			entries = append(entries, types.SendMessageBatchRequestEntry{
				Id: aws.String(strconv.Itoa(len(entries))), MessageBody: aws.String(messageBody(i)),
				MessageAttributes: keyAttribute(messageKey(i)),
			})
		}
		out, err := client.SendMessageBatch(ctx, &sqs.SendMessageBatchInput{QueueUrl: &url, Entries: entries})
		if err != nil {
			return fmt.Errorf("sending: %w", err)
		}
		if len(out.Failed) > 0 {
			return fmt.Errorf("failed to send %d messages", len(out.Failed))
		}
	}
	return nil
}

// keyPrefix is the common prefix of all generated idempotency keys.
const keyPrefix = "0194f6a0-0000-4000-8000-"

func messageKey(i int) string { return fmt.Sprintf("%s%012d", keyPrefix, i) }

func messageBody(i int) string { return fmt.Sprintf(`{"charge":"ch_%d","amount":%d}`, i, i%10_000+1) }

// Task returns a task that points a contender at this backend's queue and table.
func (b *AWSBackend) Task() task.Task {
	return task.Task{Endpoint: b.listener.URL(), QueueURL: b.url, Table: table}
}

func (b *AWSBackend) backlog(context.Context) (int, error) { return len(b.server.Messages(queue)), nil }

func (b *AWSBackend) stats(context.Context) (RunStats, error) {
	u := b.server.Usage(table)
	t := RunStats{
		Left: len(b.server.Messages(queue)), Records: b.countRecords(),
		Units: u.Write - b.units, Requests: u.Requests - b.requests, Calls: map[string]int{},
	}
	named := 0
	for _, op := range []string{
		"ReceiveMessage", "DeleteMessage", "DeleteMessageBatch",
		"ChangeMessageVisibility", "ChangeMessageVisibilityBatch",
		"PutItem", "UpdateItem", "GetItem", "TransactWriteItems",
	} {
		if n := b.server.CallCount(op); n > 0 {
			t.Calls[op] = n
			named += n
		}
	}
	if rest := b.server.CallCount("") - named; rest > 0 {
		t.Calls["others"] = rest
	}
	return t, nil
}

// Close shuts down the server.
func (b *AWSBackend) Close() { _ = b.listener.Close() }
