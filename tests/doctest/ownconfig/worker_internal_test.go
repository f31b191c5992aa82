package ownconfig

import (
	"context"
	"crypto/rand"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/testkit/sharedtable"
	"github.com/claimonce/claimonce/internal/testkit/testsetup"
	"github.com/claimonce/claimonce/localstack/awstest"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	m.Run()
}

func TestJobRunsOnceOnAnExistingTable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		wantJobRunOnce(t, testConfig(awstest.New().Client(), "http://aws.invalid"))
	})
}

func testConfig(client aws.HTTPClient, endpoint string) aws.Config {
	return aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: client, BaseEndpoint: &endpoint,
	}
}

// wantJobRunOnce sends the same job twice and checks that it runs once. The worker's table is keyed by PK and SK, has
// no index, and already contains another application's items.
func wantJobRunOnce(t *testing.T, cfg aws.Config) {
	t.Helper()
	name, queues := "app-"+rand.Text(), awssqs.NewFromConfig(cfg)
	table, err := sharedtable.Create(t.Context(), dynamodb.NewFromConfig(cfg), name, sharedtable.SingleTable())
	if err != nil {
		t.Fatal(err)
	}
	queueURL, _, err := testsetup.MakeQueues(t.Context(), queues, name, name+"-replies")
	if err != nil {
		t.Fatal(err)
	}
	var runs atomic.Int32
	job := consumer.Job(func(context.Context, struct{}) error {
		runs.Add(1)
		return nil
	})
	ctx, stop := context.WithTimeout(t.Context(), 5*time.Minute)
	defer stop()
	ended := make(chan error, 1)
	go func() {
		ended <- runWorker(ctx, cfg, queueURL, name, job)
		stop()
	}()
	drained := true
	for range 2 { // The second message is a duplicate.
		drained = drained && sendAndDrain(ctx, t, queues, queueURL)
	}
	stop()
	if err := <-ended; err != nil || !drained || runs.Load() != 1 {
		t.Errorf("got %d runs and %v (queue drained: %v), want 1 run", runs.Load(), err, drained)
	}
	if err := table.CheckUnchanged(t.Context()); err != nil {
		t.Error(err)
	}
}

// sendAndDrain sends the job and waits until the queue is empty. It returns false if ctx is done first.
func sendAndDrain(ctx context.Context, t *testing.T, queues *awssqs.Client, queueURL string) bool {
	t.Helper()
	key := types.MessageAttributeValue{DataType: aws.String("String"), StringValue: aws.String("invoice-17")}
	_, err := queues.SendMessage(t.Context(), &awssqs.SendMessageInput{
		QueueUrl: &queueURL, MessageBody: aws.String("{}"),
		MessageAttributes: map[string]types.MessageAttributeValue{"Idempotency-Key": key},
	})
	if err != nil {
		t.Fatal(err)
	}
	for backoff.Sleep(ctx, 100*time.Millisecond) {
		out, err := queues.GetQueueAttributes(t.Context(), &awssqs.GetQueueAttributesInput{
			QueueUrl: &queueURL, AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameAll},
		})
		if err != nil {
			t.Fatal(err)
		}
		if out.Attributes["ApproximateNumberOfMessages"] == "0" &&
			out.Attributes["ApproximateNumberOfMessagesNotVisible"] == "0" {
			return true
		}
	}
	return false
}
