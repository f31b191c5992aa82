package sqs_test

import (
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
)

// A consumer takes the source of its records from the traits, before anything has read the environment.
func TestQueueKnowsItsTraitsBeforeItIsUsed(t *testing.T) {
	basetest.SetAWSEnv(t, nil)
	for url, want := range map[string]string{
		goodURL:           "the queue work of the account 000000000000",
		goodURL + ".fifo": "the queue work.fifo of the account 000000000000",
	} {
		s := adapter.Queue(url)
		if got := s.Describe().Name; got != want {
			t.Errorf("%s: got the name %q, want %q", url, got, want)
		}
		if _, err := s.Settle(t.Context(), &queue.Message{}, queue.Disposal{Disposition: queue.Acked}); err == nil {
			t.Error("a foreign message was settled")
		}
		if err := s.Close(t.Context()); err != nil {
			t.Error(err)
		}
	}
}

func TestQueueReceivesWithoutACheck(t *testing.T) {
	endpoint, url := listen(t)
	basetest.SetAWSEnv(t, map[string]string{
		"AWS_ENDPOINT_URL": endpoint, "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test",
	})
	client := sqs.New(sqs.Options{
		Region: "us-east-1", BaseEndpoint: &endpoint,
		Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
	})
	const body = `{"Type":"Notification","MessageId":"1","TopicArn":"arn:aws:sns:us-east-1:1:t","Message":"inner",` +
		`"Timestamp":"2026-01-31T12:00:00.000Z"}`
	cfg := adapter.Config{Visibility: time.Hour} // The source has no need to ask the queue for its settings.
	for _, options := range [][]adapter.Option{{adapter.SNS, cfg}, {cfg, adapter.SNS}} {
		in := &sqs.SendMessageInput{QueueUrl: &url, MessageBody: aws.String(body)}
		if _, err := client.SendMessage(t.Context(), in); err != nil {
			t.Fatal(err)
		}
		s := adapter.Queue(url, options...)
		got, err := s.Receive(t.Context(), 1)
		if err != nil || string(got[0].Body) != "inner" || s.Describe().Visibility != time.Hour {
			t.Errorf("%v: got %v, %v, want the message without its envelope, hidden for an hour", options, got, err)
		}
		if err := s.Close(t.Context()); err != nil {
			t.Error(err)
		}
	}
}

// Records store the name, and only a worker with the same name asks about them. So the name must tell two accounts
// apart, and must survive a move to a VPC or FIPS endpoint.
func TestSourceNameDiffersByAccountAndRegionButNotByEndpoint(t *testing.T) {
	t.Parallel()
	name := func(url string) string { return adapter.Queue(url).Describe().Name }
	usual := name("https://sqs.us-east-1.amazonaws.com/111122223333/refunds")
	for url, same := range map[string]bool{
		"https://queue.amazonaws.com/111122223333/refunds":                          true,
		"https://SQS.US-EAST-1.amazonaws.com/111122223333/refunds":                  true,
		"https://sqs-fips.us-east-1.amazonaws.com/111122223333/refunds":             true,
		"https://vpce-1a2b.sqs.us-east-1.vpce.amazonaws.com/111122223333/refunds":   true,
		"http://localhost:4566/queue/us-east-1/111122223333/refunds":                true,
		"https://sqs.eu-west-1.amazonaws.com/111122223333/refunds":                  false,
		"http://sqs.eu-west-1.localhost.localstack.cloud:4566/111122223333/refunds": false,
		"https://sqs.us-east-1.amazonaws.com/444455556666/refunds":                  false,
		"https://sqs.us-east-1.amazonaws.com/111122223333/payouts":                  false,
	} {
		if got := name(url); (got == usual) != same {
			t.Errorf("%s is named %q, and the usual queue %q; want them the same: %t", url, got, usual, same)
		}
	}
}
