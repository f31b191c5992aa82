package main

import (
	"context"
	"fmt"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/consumer/pathcheck"
	"github.com/claimonce/claimonce/dedupe"
)

// probe sends one message over the real path and reports which attributes reached a worker. No handler runs.
func (c *checkup) probe(ctx context.Context, a *app, store dedupe.Store) error {
	check, err := pathcheck.New(c.rules.scope.operation, pathcheck.Config{
		KeyAttribute: c.rules.key, TenantAttribute: c.rules.tenantFrom, CreatedAtAttribute: c.rules.created,
	})
	if err != nil {
		return err
	}
	if c.broker.queue == "" {
		err = a.probeTopic(ctx, c, check)
	} else {
		err = a.probeQueue(ctx, c, check)
	}
	if err != nil {
		return fmt.Errorf("the probe cannot be sent: %w", err)
	}
	waiting, cancel := context.WithTimeout(ctx, time.Duration(c.probeFor))
	defer cancel()
	arrival, err := check.Await(waiting, store)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err != nil {
		c.wrong(true, err.Error(), "")
		return nil
	}
	c.wrong(!arrival.OK(), arrival.String(), "let every bridge, topic and gateway on the way pass the attributes on")
	c.note(arrival.OK(), "the probe's key, tenant and time arrived at a worker as they were sent", "")
	return nil
}

func (a *app) probeQueue(ctx context.Context, c *checkup, check *pathcheck.Check) error {
	cfg, err := a.aws(ctx, "SQS")
	if err != nil {
		return err
	}
	client := awssqs.NewFromConfig(cfg)
	name := c.broker.queue
	if c.probeTo != "" {
		name = c.probeTo
	}
	url, err := queueURL(ctx, client, name)
	if err != nil {
		return err
	}
	in := &awssqs.SendMessageInput{
		QueueUrl: &url, MessageBody: aws.String(string(check.Body())),
		MessageAttributes: map[string]types.MessageAttributeValue{},
	}
	for _, at := range check.Attributes() {
		in.MessageAttributes[at.Name] = types.MessageAttributeValue{
			DataType: aws.String("String"), StringValue: aws.String(string(at.Value)),
		}
	}
	if isFIFO(url) {
		id := string(check.Attributes()[0].Value)
		in.MessageGroupId, in.MessageDeduplicationId = &id, &id
	}
	_, err = client.SendMessage(ctx, in)
	return err
}

func (a *app) probeTopic(ctx context.Context, c *checkup, check *pathcheck.Check) error {
	client, err := c.broker.kafka.client(a)
	if err != nil {
		return err
	}
	defer client.Close()
	r := &kgo.Record{Topic: c.broker.kafka.topic, Value: check.Body()}
	if c.probeTo != "" {
		r.Topic = c.probeTo
	}
	for _, at := range check.Attributes() {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: at.Name, Value: at.Value})
	}
	sending, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	return client.ProduceSync(sending, r).FirstErr()
}
