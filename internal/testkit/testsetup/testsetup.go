// Package testsetup provides helpers that tests and demos use to create queues and tables and to shorten timeouts.
package testsetup

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	ddb "github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/queue"
)

// RunningLine is printed once a worker has started and can shut down cleanly on SIGTERM.
const RunningLine = "running"

// RunUntilSignal implements a program's main function. It calls run with a context that is canceled on SIGINT or
// SIGTERM, and exits with a nonzero status if run fails.
func RunUntilSignal(name string, run func(ctx context.Context, args []string, stdout, stderr io.Writer) error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	switch err := run(ctx, os.Args[1:], os.Stdout, os.Stderr); {
	case errors.Is(err, flag.ErrHelp):
		os.Exit(2)
	case err != nil:
		fmt.Fprintln(os.Stderr, name+":", err)
		os.Exit(1)
	}
}

// MakeQueues creates a work queue with a short visibility timeout, its dead-letter queue, and a queue for outbox
// messages.
func MakeQueues(
	ctx context.Context, client *awssqs.Client, name, replies string,
) (queueURL, repliesURL string, err error) {
	create := func(name string, attrs map[string]string) (string, error) {
		out, err := client.CreateQueue(ctx, &awssqs.CreateQueueInput{QueueName: &name, Attributes: attrs})
		if err != nil {
			return "", fmt.Errorf("creating queue %s: %w", name, err)
		}
		return aws.ToString(out.QueueUrl), nil
	}
	dead, err := create(name+"-dlq", nil)
	if err != nil {
		return "", "", err
	}
	arn, err := client.GetQueueAttributes(ctx, &awssqs.GetQueueAttributesInput{
		QueueUrl: &dead, AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameQueueArn},
	})
	if err != nil {
		return "", "", err
	}
	queueURL, err = create(name, map[string]string{
		"VisibilityTimeout": "4",
		"RedrivePolicy": fmt.Sprintf(`{"deadLetterTargetArn":%q,"maxReceiveCount":"1000"}`,
			arn.Attributes["QueueArn"]),
	})
	if err != nil {
		return "", "", err
	}
	repliesURL, err = create(replies, nil)
	return queueURL, repliesURL, err
}

// CreateApplicationTable creates a table for application data, with a partition key named "id".
func CreateApplicationTable(ctx context.Context, client *dynamodb.Client, name string) error {
	_, err := client.CreateTable(ctx, &dynamodb.CreateTableInput{
		TableName: &name, BillingMode: ddb.BillingModePayPerRequest,
		AttributeDefinitions: []ddb.AttributeDefinition{
			{AttributeName: aws.String("id"), AttributeType: ddb.ScalarAttributeTypeS},
		},
		KeySchema: []ddb.KeySchemaElement{{AttributeName: aws.String("id"), KeyType: ddb.KeyTypeHash}},
	})
	if err != nil {
		return fmt.Errorf("creating table %s: %w", name, err)
	}
	return nil
}

// ProducerMessage is a request as a producer would send it.
type ProducerMessage struct{ Key, Body string }

// SendAsProducer sends m to the queue with the key and creation time attributes that a producer would set.
func SendAsProducer(ctx context.Context, client *awssqs.Client, url string, m ProducerMessage) error {
	text := func(s string) types.MessageAttributeValue {
		return types.MessageAttributeValue{DataType: aws.String("String"), StringValue: aws.String(s)}
	}
	_, err := client.SendMessage(ctx, &awssqs.SendMessageInput{
		QueueUrl: &url, MessageBody: &m.Body,
		MessageAttributes: map[string]types.MessageAttributeValue{
			queue.DefaultKeyAttribute:       text(m.Key),
			queue.DefaultCreatedAtAttribute: text(time.Now().UTC().Format(time.RFC3339)),
		},
	})
	return err
}

// ShortenTimeouts returns a copy of cfg with its timeouts and delays reduced from minutes to seconds.
func ShortenTimeouts(cfg consumer.Config) consumer.Config {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.Backoff = 200 * time.Millisecond
	cfg.MaxBackoff = time.Second
	cfg.Dedupe = ShortenLease(cfg.Dedupe)
	cfg.Reconciler.LookupTimeout = 2 * time.Second
	cfg.Reconciler.ScanInterval = 5 * time.Second
	return cfg
}

// ShortenLease returns a copy of cfg with a three-second lease and correspondingly short timeouts.
func ShortenLease(cfg dedupe.Config) dedupe.Config {
	cfg.Lease = 3 * time.Second
	cfg.MaxClockSkew = 2 * time.Second
	return dedupetest.WithEngineTimeouts(cfg, engine.Timeouts{
		LeaseSafetyMargin: 500 * time.Millisecond, OutcomeTimeout: 25 * time.Second, StopTimeout: 5 * time.Second,
		UnknownBackoff: 500 * time.Millisecond, MaxUnknownBackoff: time.Second,
		AttentionPollInterval: time.Second, LookupBackoff: time.Second, MaxLookupBackoff: 5 * time.Second,
	})
}
