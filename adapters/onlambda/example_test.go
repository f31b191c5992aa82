package onlambda_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/adapters/onlambda"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/memstore"
)

// The function receives two messages with the same key and sends only one email.
func ExampleSQS() {
	mails := newFakeQueue("mails")
	function := onlambda.SQS(mailConfig(mails)) // In a program: lambda.Start(onlambda.SQS(config))

	const body = `{"user": "user-1", "to": "ann@example.com"}`
	fmt.Println(function(context.Background(), mails.eventOf(body, body)))
	// Output:
	// mail to ann@example.com
	// <nil>
}

// Reconcile runs as a separate, scheduled function. It fails if a queue invokes it, because otherwise Lambda would
// delete the unprocessed messages.
func ExampleReconcile() {
	mails := newFakeQueue("mails")
	cfg := mailConfig(mails)
	cfg.Reconciler.ScanInterval = time.Second // An in-memory store is cheap to scan in full every second.
	function := onlambda.Reconcile(cfg)

	fmt.Println("from a schedule:", function(context.Background(), json.RawMessage(`{}`)))
	fmt.Println("from a queue it fails:", function(context.Background(), mails.eventOf(`{}`)) != nil)
	// Output:
	// from a schedule: <nil>
	// from a queue it fails: true
}

func mailConfig(q fakeQueue) consumer.Config {
	return consumer.Config{
		Operation: "welcome-mail",
		Source:    must(sqs.New(q.client, q.url, sqs.Config{})), // On AWS: sqs.Queue(url)
		Store:     memstore.New(),                               // On AWS: dynamo.Table(name)
		Key:       consumer.KeyField("/user"),
		Recovery:  dedupe.AtLeastOnce(),
		Handler: consumer.Job(func(_ context.Context, mail struct{ To string }) error {
			fmt.Println("mail to", mail.To)
			return nil
		}),
		Logger: slog.New(slog.DiscardHandler),
	}
}

// A fakeQueue simulates an SQS queue and its event source mapping.
type fakeQueue struct {
	client   *awssqs.Client
	url, arn string
}

func newFakeQueue(name string) fakeQueue {
	client := awssqs.NewFromConfig(aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: awstest.New().Client(), BaseEndpoint: aws.String("http://aws.invalid"),
	})
	create := func(name string, attributes map[string]string) fakeQueue {
		ctx := context.Background()
		input := &awssqs.CreateQueueInput{QueueName: &name, Attributes: attributes}
		url := must(client.CreateQueue(ctx, input)).QueueUrl
		made := must(client.GetQueueAttributes(ctx, &awssqs.GetQueueAttributesInput{
			QueueUrl: url, AttributeNames: []types.QueueAttributeName{"QueueArn"},
		}))
		return fakeQueue{client: client, url: *url, arn: made.Attributes["QueueArn"]}
	}
	dead := create("dead-"+name, nil)
	return create(name, map[string]string{
		"RedrivePolicy": `{"maxReceiveCount": 100, "deadLetterTargetArn": "` + dead.arn + `"}`,
	})
}

// eventOf sends messages, receives them, and returns the event with which Lambda would invoke the function.
func (q fakeQueue) eventOf(bodies ...string) json.RawMessage {
	ctx := context.Background()
	var records []map[string]any
	for _, body := range bodies {
		must(q.client.SendMessage(ctx, &awssqs.SendMessageInput{QueueUrl: &q.url, MessageBody: &body}))
		m := must(q.client.ReceiveMessage(ctx, &awssqs.ReceiveMessageInput{QueueUrl: &q.url})).Messages[0]
		records = append(records, map[string]any{
			"messageId": m.MessageId, "receiptHandle": m.ReceiptHandle, "body": m.Body,
			"eventSource": "aws:sqs", "eventSourceARN": q.arn,
		})
	}
	return must(json.Marshal(map[string]any{"Records": records}))
}
