//go:build integration

package localtest_test

import (
	"cmp"
	"context"
	"os"
	"path"
	"sync/atomic"
	"testing"

	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/sns"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/localtest"
	"github.com/claimonce/claimonce/queue"
)

func TestRunReceivesEveryMessagePublishedToSNS(t *testing.T) {
	endpoint := os.Getenv("CLAIMONCE_SQS_ENDPOINT")
	if endpoint == "" {
		t.Fatal("CLAIMONCE_SQS_ENDPOINT is not set; point it at an SQS and SNS emulator, such as http://127.0.0.1:4566")
	}
	t.Setenv("AWS_ENDPOINT_URL_SQS", endpoint)
	t.Setenv("AWS_REGION", "eu-west-1")
	stack := localtest.New(t)
	publish := subscribe(t, endpoint, stack.QueueURL)
	var runs, acks atomic.Int32
	cfg := consumer.Config{
		Operation: "invoice", Key: consumer.KeyField("/id"), Recovery: dedupe.AtLeastOnce(),
		Handler: consumer.Job(func(context.Context, struct{ ID string }) error { runs.Add(1); return nil }),
		Observe: func(_ context.Context, e consumer.Event) {
			if e.Disposition == queue.Acked {
				acks.Add(1)
			}
		},
	}

	cfg.Source = sqs.Queue(os.Getenv("QUEUE_URL"), sqs.SNS) // as in your program
	publish(`{"id": "invoice-1"}`)
	publish(`{"id": "invoice-1"}`)
	stack.WaitForMessages(2)
	stack.Run(cfg)

	if runs.Load() != 1 || acks.Load() != 2 {
		t.Errorf("got %d runs and %d acks, want 1 and 2", runs.Load(), acks.Load())
	}
}

// subscribe creates an SNS topic and subscribes the queue to it.
func subscribe(t *testing.T, endpoint, queueURL string) (publish func(body string)) {
	t.Helper()
	region := cmp.Or(os.Getenv("AWS_REGION"), "us-east-1") // same default as localtest
	client := sns.New(sns.Options{
		Region: region, BaseEndpoint: &endpoint,
		Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
	})
	account, name := path.Base(path.Dir(queueURL)), path.Base(queueURL)
	topic, err := client.CreateTopic(t.Context(), &sns.CreateTopicInput{Name: &name})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_, _ = client.DeleteTopic(context.WithoutCancel(t.Context()), &sns.DeleteTopicInput{TopicArn: topic.TopicArn})
	})
	queueARN := "arn:aws:sqs:" + region + ":" + account + ":" + name
	_, err = client.Subscribe(t.Context(), &sns.SubscribeInput{
		TopicArn: topic.TopicArn, Protocol: new("sqs"), Endpoint: &queueARN,
	})
	if err != nil {
		t.Fatal(err)
	}
	return func(body string) {
		_, err := client.Publish(t.Context(), &sns.PublishInput{TopicArn: topic.TopicArn, Message: &body})
		if err != nil {
			t.Fatal(err)
		}
	}
}
