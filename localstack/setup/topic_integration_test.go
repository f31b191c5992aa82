//go:build integration

package main

import (
	"crypto/rand"
	"os"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/sns"
	"github.com/aws/aws-sdk-go-v2/service/sns/types"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// A message published to the new topic must reach the SQS source with its idempotency key, with or without raw message
// delivery. The test sets environment variables, so it cannot run in parallel.
func TestServerDeliversTopicMessagesToTheQueue(t *testing.T) {
	endpoint := os.Getenv("CLAIMONCE_SQS_ENDPOINT")
	if endpoint == "" {
		t.Fatal("set CLAIMONCE_SQS_ENDPOINT to the URL of an SQS and SNS server, for example http://127.0.0.1:4566")
	}
	basetest.SetIsolatedAWSEnv(t, map[string]string{
		"AWS_ENDPOINT_URL": endpoint, "AWS_REGION": "us-east-1",
		"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test",
	})
	for name, tt := range map[string]struct {
		flags []string
		cfg   sqs.Config
	}{
		"in an envelope": {cfg: sqs.Config{Envelope: sqs.SNS}},
		"raw":            {flags: []string{"-raw"}},
	} {
		t.Run(name, func(t *testing.T) {
			queue, topic := "t-"+rand.Text(), "t-"+rand.Text()
			var out string
			for _, want := range []string{"created", "up to date"} {
				var err error
				out, err = setup(t, append(tt.flags, "-table", "", "-queue", queue, "-topic", topic)...)
				if err != nil {
					t.Fatal(err)
				}
				for _, resource := range []string{"topic " + topic, "subscription of " + queue + " to " + topic} {
					if line := resource + ": " + want; !strings.Contains(out, line) {
						t.Errorf("output does not contain %q:\n%s", line, out)
					}
				}
			}
			publish(t, out, topic)
			receive(t, out, queue, tt.cfg)
		})
	}
}

// printedAddress returns the URL or ARN that the program printed for the named up-to-date resource.
func printedAddress(t *testing.T, out, words string) string {
	t.Helper()
	_, rest, found := strings.Cut(out, words+": up to date, ")
	if !found {
		t.Fatalf("no %q in:\n%s", words, out)
	}
	line, _, _ := strings.Cut(rest, "\n")
	return line
}

func publish(t *testing.T, out, topic string) {
	t.Helper()
	cfg, err := config.LoadDefaultConfig(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	arn, body, text, key := printedAddress(t, out, "topic "+topic), "{}", "String", "order-17"
	_, err = sns.NewFromConfig(cfg).Publish(t.Context(), &sns.PublishInput{
		TopicArn: &arn, Message: &body,
		MessageAttributes: map[string]types.MessageAttributeValue{
			"Idempotency-Key": {DataType: &text, StringValue: &key},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
}

func receive(t *testing.T, out, queue string, cfg sqs.Config) {
	t.Helper()
	source := sqs.Queue(printedAddress(t, out, "\nqueue "+queue), cfg)
	defer func() {
		if err := source.Close(t.Context()); err != nil {
			t.Error(err)
		}
	}()
	msgs, err := source.Receive(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range msgs[0].Attributes {
		if a.Name == "Idempotency-Key" && string(a.Value) == "order-17" && string(msgs[0].Body) == "{}" {
			return
		}
	}
	t.Errorf("got body %s with attributes %v, want {} with the key order-17", msgs[0].Body, msgs[0].Attributes)
}
