package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/aws/smithy-go"
	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/queue"
)

// A broker says where messages and their dead letters lie.
type broker struct {
	queue, dead string
	sns         bool
	kafka       kafkaFlags
}

func (b *broker) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&b.queue, "queue", "", "`name` or URL of the SQS queue that the consumer receives from")
	f.StringVar(&b.dead, "dead-letters", "",
		"`name` of the dead-letter queue or topic; on SQS the default comes from the redrive policy")
	f.BoolVar(&b.sns, "sns", false, "the queue's messages come from an SNS topic without raw delivery")
	b.kafka.flags(f)
}

func (b *broker) check() error {
	switch {
	case b.queue == "" && b.kafka.topic == "":
		return usage("say where the messages belong: " +
			"--queue for SQS, or --brokers, --topic and --dead-letters for Kafka")
	case b.queue != "" && (b.kafka.topic != "" || len(b.kafka.brokers) > 0):
		return usage("--queue is of SQS, --brokers and --topic of Kafka: name one of them")
	case b.queue == "":
		return b.kafka.check(b.dead)
	}
	return nil
}

// ends are the two ends of a redrive.
type ends struct {
	name  string       // the destination's name
	home  queue.Source // the destination; only its settings are read
	dead  queue.Source
	joins time.Duration // how long the first dead letter may take to arrive
	back  func(ctx context.Context, m *queue.Message, keep []string) error
}

func (e *ends) close(ctx context.Context) error {
	return errors.Join(e.dead.Close(ctx), e.home.Close(ctx))
}

func (b *broker) open(ctx context.Context, a *app) (*ends, error) {
	if b.queue == "" {
		return b.kafka.open(ctx, a, b.dead)
	}
	cfg, err := a.aws(ctx, "SQS")
	if err != nil {
		return nil, err
	}
	client := awssqs.NewFromConfig(cfg)
	url, err := queueURL(ctx, client, b.queue)
	if err != nil {
		return nil, err
	}
	settings := sqs.Config{Logger: a.logger()}
	if b.sns {
		settings.Envelope = sqs.SNS
	}
	home, err := sqs.New(client, url, settings)
	if err != nil {
		return nil, err
	}
	deadURL, err := b.deadURL(ctx, client, home)
	if err != nil {
		return nil, err
	}
	if isFIFO(url) { // SQS moved its dead letters with a new time
		queue, err := settingsOf(ctx, client, url)
		if err != nil && lacking(err) == "" {
			return nil, err
		}
		settings.KeptBefore = cmp.Or(queue.time(types.QueueAttributeNameMessageRetentionPeriod), longestRetention)
	}
	settings.WaitTime, settings.Visibility = 2*time.Second, 15*time.Minute // time to read and to answer
	// A cancelled poll could still receive the messages that we hand back at the end, and hide them again.
	settings.CloseWait = settings.WaitTime
	dead, err := sqs.New(client, deadURL, settings)
	if err != nil {
		return nil, err
	}
	back := func(ctx context.Context, m *queue.Message, keep []string) error {
		return dead.Redrive(ctx, m, url, keep...)
	}
	return &ends{name: b.queue, home: home, dead: dead, back: back}, nil
}

func (b *broker) deadURL(ctx context.Context, client *awssqs.Client, home *sqs.Source) (string, error) {
	if b.dead != "" {
		return queueURL(ctx, client, b.dead)
	}
	url, err := home.DeadLetterURL(ctx)
	if err == nil && url == "" {
		err = usage("the queue %s has no redrive policy that tells where its dead letters are: "+
			"name their queue with --dead-letters", b.queue)
	}
	return url, err
}

// longestRetention is assumed if the queue's settings cannot be read:
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_SetQueueAttributes.html
const longestRetention = 14 * 24 * time.Hour

func isFIFO(name string) bool { return strings.HasSuffix(name, ".fifo") }

func queueURL(ctx context.Context, client *awssqs.Client, name string) (string, error) {
	if strings.Contains(name, "://") {
		return name, nil
	}
	out, err := client.GetQueueUrl(ctx, &awssqs.GetQueueUrlInput{QueueName: &name})
	if err != nil {
		return "", queueError(client, name, err)
	}
	return *out.QueueUrl, nil
}

// queueError tells an unreachable server from an unknown queue, because their fixes differ.
func queueError(client *awssqs.Client, name string, err error) error {
	api, answered := errors.AsType[smithy.APIError](err)
	at := "in region " + client.Options().Region
	if url := client.Options().BaseEndpoint; url != nil {
		at = "at " + *url
	}
	switch {
	case !answered:
		return fmt.Errorf("SQS %s does not answer; check the network, and AWS_ENDPOINT_URL if it is set: %w", at, err)
	case strings.Contains(api.ErrorCode(), "NonExistentQueue"), strings.Contains(api.ErrorCode(), "QueueDoesNotExist"):
		return fmt.Errorf("there is no queue %s %s, or these credentials may not see it; "+
			"check name, region and account: %w", name, at, err)
	}
	return fmt.Errorf("SQS %s answers, but not about the queue %s; "+
		"check credentials, and that they allow sqs:GetQueueUrl and sqs:GetQueueAttributes: %w", at, name, err)
}
