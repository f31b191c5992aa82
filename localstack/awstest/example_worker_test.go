package awstest_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
)

type refund struct {
	Charge string `json:"charge"`
}

// This test runs a complete worker in fake time. The same refund is requested twice, the provider takes longer than the
// visibility timeout, and the response to the completion write is lost. Even so, the provider is called only once and
// the queue ends up empty.
func TestWorkerPaysDuplicateRefundOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := awstest.New() // created inside the bubble so that it uses the bubble's clock
		cfg := aws.Config{
			Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
			HTTPClient: server.Client(), BaseEndpoint: aws.String("http://aws.invalid"),
		}
		queueClient, tableClient := sqs.NewFromConfig(cfg), dynamodb.NewFromConfig(cfg)
		queue, err := queueClient.CreateQueue(t.Context(), &sqs.CreateQueueInput{QueueName: aws.String("refunds")})
		if err != nil {
			t.Fatal(err)
		}
		dead, err := queueClient.CreateQueue(t.Context(), &sqs.CreateQueueInput{QueueName: aws.String("refunds-dead")})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := dynamo.Setup(t.Context(), tableClient, "claimonce"); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			_, err := queueClient.SendMessage(t.Context(), &sqs.SendMessageInput{
				QueueUrl: queue.QueueUrl, MessageBody: aws.String(`{"charge":"ch_42"}`),
				MessageAttributes: map[string]types.MessageAttributeValue{
					"Idempotency-Key": {
						DataType: aws.String("String"), StringValue: aws.String("7d1f00c0-ffee-4bad-8bad-c0ffee0ddba1"),
					},
				},
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		var paid atomic.Int32
		pay := func(context.Context, string, refund) (string, error) {
			time.Sleep(90 * time.Second) // simulates a provider call that outlasts the 30 s visibility timeout
			paid.Add(1)
			server.Inject(awstest.DropResponse("PutItem").Once()) // hits the completion or an earlier lease renewal
			return "re_1", nil
		}
		source, err := adapter.New(queueClient, *queue.QueueUrl, adapter.Config{DeadLetterURL: *dead.QueueUrl})
		if err != nil {
			t.Fatal(err)
		}
		store, err := dynamo.New(tableClient, "claimonce", dynamo.Config{})
		if err != nil {
			t.Fatal(err)
		}
		worker, err := consumer.New(consumer.Config{
			Operation: "refund", Source: source, Store: store,
			Handler: consumer.Call(pay), Recovery: dedupe.AtMostOnce(),
		})
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- worker.Run(ctx) }()
		time.Sleep(10 * time.Minute)
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
		if n := paid.Load(); n != 1 {
			t.Errorf("the provider was called %d times, want once", n)
		}
		if left := server.Messages("refunds"); len(left) != 0 {
			t.Errorf("the queue still holds %d messages, want none", len(left))
		}
		// Ignore the worker's bookkeeping items, whose keys begin with a tilde.
		records := slices.DeleteFunc(server.Items("claimonce"), func(item map[string]any) bool {
			return strings.HasPrefix(item["co_key"].(string), "~")
		})
		if len(records) != 1 {
			t.Errorf("the table holds %d records, want one for both messages", len(records))
		}
	})
}
