package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sns"
	"github.com/aws/aws-sdk-go-v2/service/sns/types"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
)

// snsAPI is the subset of the SNS client that setup uses.
type snsAPI interface {
	GetTopicAttributes(context.Context, *sns.GetTopicAttributesInput,
		...func(*sns.Options)) (*sns.GetTopicAttributesOutput, error)
	CreateTopic(context.Context, *sns.CreateTopicInput, ...func(*sns.Options)) (*sns.CreateTopicOutput, error)
	ListSubscriptionsByTopic(context.Context, *sns.ListSubscriptionsByTopicInput,
		...func(*sns.Options)) (*sns.ListSubscriptionsByTopicOutput, error)
	GetSubscriptionAttributes(context.Context, *sns.GetSubscriptionAttributesInput,
		...func(*sns.Options)) (*sns.GetSubscriptionAttributesOutput, error)
	Subscribe(context.Context, *sns.SubscribeInput, ...func(*sns.Options)) (*sns.SubscribeOutput, error)
}

// ensureTopic creates a topic that delivers to the queue. It sets the queue's policy before subscribing the queue,
// because otherwise messages published between the two calls would be lost.
func ensureTopic(
	ctx context.Context, topics snsAPI, queues sqsAPI, o options, queue existingQueue, report *resourceReport,
) error {
	arn, err := topicARN(queue.arn, o.topic)
	if err != nil {
		return err
	}
	created, err := createTopic(ctx, topics, o.topic, arn)
	if err != nil {
		return fmt.Errorf("topic %s: %w", o.topic, err)
	}
	report.addResource("topic "+o.topic, arn, created, nil)
	if err := allowTopicToSend(ctx, queues, o.queue, queue, arn, report); err != nil {
		return fmt.Errorf("queue %s: allowing the topic to send messages: %w", o.queue, err)
	}
	created, differences, err := ensureSubscription(ctx, topics, arn, queue.arn, strconv.FormatBool(o.rawDelivery))
	if err != nil {
		return fmt.Errorf("subscription of %s to %s: %w", o.queue, o.topic, err)
	}
	report.addResource("subscription of "+o.queue+" to "+o.topic, "", created, differences)
	return nil
}

// topicARN returns the ARN of a topic in the queue's account and region.
func topicARN(queue, topic string) (string, error) {
	parts := strings.Split(queue, ":") // arn, partition, service, region, account, name
	if len(parts) != 6 {
		return "", fmt.Errorf("topic %s: cannot determine the account and region from queue ARN %q", topic, queue)
	}
	partition, region, account := parts[1], parts[3], parts[4]
	return strings.Join([]string{"arn", partition, "sns", region, account, topic}, ":"), nil
}

func createTopic(ctx context.Context, api snsAPI, name, arn string) (created bool, err error) {
	_, err = api.GetTopicAttributes(ctx, &sns.GetTopicAttributesInput{TopicArn: &arn})
	if _, missing := errors.AsType[*types.NotFoundException](err); !missing {
		return false, err
	}
	in := &sns.CreateTopicInput{Name: &name}
	if strings.HasSuffix(name, fifoSuffix) {
		in.Attributes = map[string]string{"FifoTopic": "true"}
	}
	_, err = api.CreateTopic(ctx, in)
	return true, err
}

// allowTopicToSend sets a queue policy that lets the topic send messages. An existing policy is never replaced.
// https://docs.aws.amazon.com/sns/latest/dg/subscribe-sqs-queue-to-sns-topic.html
func allowTopicToSend(
	ctx context.Context, api sqsAPI, name string, queue existingQueue, topic string, report *resourceReport,
) error {
	switch {
	case strings.Contains(queue.policy, topic):
		return nil
	case queue.policy != "":
		report.addDifferences("queue "+name,
			"its Policy does not mention the topic "+topic+", so the topic is not allowed to send to the queue")
		return nil
	}
	type object = map[string]any
	policy, err := json.Marshal(object{"Version": "2012-10-17", "Statement": []object{{
		"Effect": "Allow", "Principal": object{"Service": "sns.amazonaws.com"},
		"Action": "sqs:SendMessage", "Resource": queue.arn,
		"Condition": object{"ArnEquals": object{"aws:SourceArn": topic}},
	}}})
	if err != nil {
		return err
	}
	_, err = api.SetQueueAttributes(ctx, &sqs.SetQueueAttributesInput{
		QueueUrl: &queue.url, Attributes: map[string]string{"Policy": string(policy)},
	})
	return err
}

// ensureSubscription subscribes the queue to the topic. If the subscription already exists, it reports any difference
// in the RawMessageDelivery setting instead.
func ensureSubscription(
	ctx context.Context, api snsAPI, topic, queue, raw string,
) (created bool, differences []string, err error) {
	const delivery = "RawMessageDelivery"
	pages := sns.NewListSubscriptionsByTopicPaginator(api, &sns.ListSubscriptionsByTopicInput{TopicArn: &topic})
	for pages.HasMorePages() {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return false, nil, err
		}
		for _, s := range page.Subscriptions {
			if aws.ToString(s.Endpoint) != queue {
				continue
			}
			got, err := api.GetSubscriptionAttributes(ctx,
				&sns.GetSubscriptionAttributesInput{SubscriptionArn: s.SubscriptionArn})
			if err != nil {
				return false, nil, err
			}
			if current := got.Attributes[delivery]; current != raw {
				differences = []string{fmt.Sprintf("%s is %s, wanted %s", delivery, displayValue(current), raw)}
			}
			return false, differences, nil
		}
	}
	protocol := "sqs"
	_, err = api.Subscribe(ctx, &sns.SubscribeInput{
		TopicArn: &topic, Protocol: &protocol, Endpoint: &queue, Attributes: map[string]string{delivery: raw},
	})
	return true, nil, err
}
