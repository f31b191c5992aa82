package main

import (
	"context"
	"io"
	"maps"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/sns"
	"github.com/aws/aws-sdk-go-v2/service/sns/types"
)

// fakeSNS stores the attributes of topics and subscriptions by ARN. A subscription's fake ARN is the topic ARN and the
// queue ARN, joined by a space.
type fakeSNS struct {
	topics, subscriptions map[string]map[string]string
	open                  func() bool // reports whether the queue's policy allows the topic to send
	early                 bool        // whether Subscribe was called before the policy was in place
}

func (f *fakeSNS) GetTopicAttributes(
	_ context.Context, in *sns.GetTopicAttributesInput, _ ...func(*sns.Options),
) (*sns.GetTopicAttributesOutput, error) {
	attributes, ok := f.topics[*in.TopicArn]
	if !ok {
		return nil, &types.NotFoundException{}
	}
	return &sns.GetTopicAttributesOutput{Attributes: attributes}, nil
}

func (f *fakeSNS) CreateTopic(
	_ context.Context, in *sns.CreateTopicInput, _ ...func(*sns.Options),
) (*sns.CreateTopicOutput, error) {
	arn := "arn:aws:sns:us-east-1:000000000000:" + *in.Name
	f.topics[arn] = in.Attributes
	return &sns.CreateTopicOutput{TopicArn: &arn}, nil
}

func (f *fakeSNS) ListSubscriptionsByTopic(
	_ context.Context, in *sns.ListSubscriptionsByTopicInput, _ ...func(*sns.Options),
) (*sns.ListSubscriptionsByTopicOutput, error) {
	out := &sns.ListSubscriptionsByTopicOutput{}
	for arn := range maps.Keys(f.subscriptions) {
		if queue, ours := strings.CutPrefix(arn, *in.TopicArn+" "); ours {
			out.Subscriptions = append(out.Subscriptions, types.Subscription{SubscriptionArn: &arn, Endpoint: &queue})
		}
	}
	return out, nil
}

func (f *fakeSNS) GetSubscriptionAttributes(
	_ context.Context, in *sns.GetSubscriptionAttributesInput, _ ...func(*sns.Options),
) (*sns.GetSubscriptionAttributesOutput, error) {
	return &sns.GetSubscriptionAttributesOutput{Attributes: f.subscriptions[*in.SubscriptionArn]}, nil
}

func (f *fakeSNS) Subscribe(
	_ context.Context, in *sns.SubscribeInput, _ ...func(*sns.Options),
) (*sns.SubscribeOutput, error) {
	f.early = f.early || !f.open()
	f.subscriptions[*in.TopicArn+" "+*in.Endpoint] = in.Attributes
	return &sns.SubscribeOutput{}, nil
}

func mustEnsureTopic(t *testing.T, queues *fakeSQS, topics *fakeSNS, args ...string) resourceReport {
	t.Helper()
	o, err := parseFlags(args, io.Discard)
	if err != nil {
		t.Fatalf("parse(%q): %v", args, err)
	}
	topics.open = func() bool { return strings.Contains(queues.queues[o.queue]["Policy"], ":"+o.topic+`"`) }
	var report resourceReport
	queue, err := ensureQueues(t.Context(), queues, o, &report)
	if err != nil {
		t.Fatal(err)
	}
	if err := ensureTopic(t.Context(), topics, queues, o, queue, &report); err != nil {
		t.Fatal(err)
	}
	return report
}

func newFakeSNS() *fakeSNS {
	return &fakeSNS{topics: map[string]map[string]string{}, subscriptions: map[string]map[string]string{}}
}

func TestTopicSetupIsIdempotentAndSetsPolicyBeforeSubscribing(t *testing.T) {
	t.Parallel()
	queues, topics := &fakeSQS{queues: map[string]map[string]string{}}, newFakeSNS()
	for range 2 {
		report := mustEnsureTopic(t, queues, topics, "-queue", "pay.fifo", "-topic", "orders.fifo", "-raw")
		if err := report.err(); err != nil {
			t.Error(err)
		}
	}
	const topic = "arn:aws:sns:us-east-1:000000000000:orders.fifo"
	if got := topics.topics[topic]["FifoTopic"]; got != "true" {
		t.Errorf("FifoTopic: got %q, want true", got)
	}
	got := topics.subscriptions[topic+" arn:aws:sqs:us-east-1:000000000000:pay.fifo"]["RawMessageDelivery"]
	if got != "true" || len(topics.subscriptions) != 1 {
		t.Errorf("got subscriptions %v, want one with raw delivery", topics.subscriptions)
	}
	if topics.early {
		t.Error("the queue was subscribed before its policy allowed the topic to send, so messages could be lost")
	}
}

func TestTopicMismatchesAreReportedButNotChanged(t *testing.T) {
	t.Parallel()
	queues, topics := &fakeSQS{queues: map[string]map[string]string{}}, newFakeSNS()
	mustEnsureTopic(t, queues, topics, "-queue", "pay", "-topic", "orders")
	const theirs = `{"Statement":[]}`
	queues.queues["pay"]["Policy"] = theirs
	report := mustEnsureTopic(t, queues, topics, "-queue", "pay", "-topic", "orders", "-raw")
	err := report.err()
	for _, want := range []string{
		"queue pay: its Policy does not mention the topic arn:aws:sns:us-east-1:000000000000:orders",
		"subscription of pay to orders: RawMessageDelivery is false, wanted true",
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want it to contain %q", err, want)
		}
	}
	if got := queues.queues["pay"]["Policy"]; got != theirs {
		t.Errorf("the queue's policy was changed to %s", got)
	}
}
