// These tests use the consumertest and localtest packages with real sources and stores, as a user's tests would.
package testkits_test

import (
	"context"
	"testing"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
)

func TestWorkerUnwrapsEnvelopeOfConfiguredSource(t *testing.T) {
	t.Parallel()
	wrapped := consumertest.Message("", `{"Type": "Notification", "TopicArn": "arn:aws:sns:us-east-1:000000000000:t",
		"MessageId": "m", "Message": "1", "MessageAttributes": {"Idempotency-Key": {"Type": "String", "Value": "k"}}}`)
	for source, want := range map[*sqs.Source]consumertest.Status{
		sqs.Queue("", sqs.SNS): consumertest.Completed,
		sqs.Queue(""):          consumertest.DeadLettered,
		nil:                    consumertest.DeadLettered,
	} {
		runs := 0
		cfg := consumer.Config{
			Operation: "mail", Source: source, Recovery: dedupe.AtLeastOnce(),
			Handler: consumer.Job(func(context.Context, int) error { runs++; return nil }),
		}
		if end := consumertest.New(t).Run(cfg, wrapped, consumertest.Message("k", 1)); end != want || runs != 1 {
			t.Errorf("got %s with %d runs, want %s with one", end, runs, want)
		}
	}
}

func TestMessageWithKeyAttributeOfAnyRouteIsNotUnwrapped(t *testing.T) {
	t.Parallel()
	var got string
	mail := consumer.Job(func(_ context.Context, in map[string]string) error { got = in["To"]; return nil })
	cfg := consumer.Config{Source: sqs.Queue("", sqs.SNS), Routes: []consumer.Route{
		{Operation: "welcome", Handler: mail, Recovery: dedupe.AtLeastOnce()},
		{Operation: "receipt", Handler: mail, Recovery: dedupe.AtLeastOnce(), Key: consumer.KeyAttribute("Order")},
	}}
	const posing = `{"To":"ann","Type":"Notification","TopicArn":"t","MessageId":"m","Message":"{\"To\":\"eve\"}"}`
	end := consumertest.New(t).Run(cfg, consumertest.MessageOfType("receipt", "", posing, "Order", "k"))
	if got != "ann" {
		t.Errorf("got %s with an email to %q, want one to ann", end, got)
	}
}
