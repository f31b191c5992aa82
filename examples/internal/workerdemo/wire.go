package workerdemo

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/memstore"
)

// backends holds the source, store and producer that a run uses.
type backends struct {
	source      queue.Source
	store       store.Store
	send        requestSender
	description string // describes the source and the store
}

func newRunName() string { return strings.ToLower(rand.Text()[:8]) }

// openBackends opens the source and the store. They run in-process unless a flag specifies an external queue, table or
// Kafka cluster.
func openBackends(ctx context.Context, o options) (backends, error) {
	if err := o.validate(); err != nil {
		return backends{}, err
	}
	local := &embeddedAWS{}
	b := backends{}
	var sourceName, storeName string
	var err error
	switch o.source {
	case "memory":
		b.source, b.send = openMemoryQueue()
		sourceName = "messages in memory"
	case "sqs":
		b.source, b.send, sourceName, err = openSQSQueue(ctx, o, local)
	case "kafka":
		b.source, b.send, sourceName, err = openKafkaTopic(ctx, o.brokers)
	default:
		err = fmt.Errorf("unknown -source %q; use sqs, kafka or memory", o.source)
	}
	if err != nil {
		return b, err
	}
	switch o.store {
	case "memory":
		b.store = memstore.New()
		storeName = "records in memory"
	case "dynamo":
		b.store, storeName, err = openDynamoTable(ctx, o, local)
	default:
		err = fmt.Errorf("unknown -store %q; use dynamo or memory", o.store)
	}
	b.description = sourceName + ", " + storeName
	return b, err
}

// embeddedAWS is an in-process SQS and DynamoDB emulator that is created on first use.
type embeddedAWS struct{ server *awstest.Server }

func (e *embeddedAWS) config() aws.Config {
	if e.server == nil {
		e.server = awstest.New()
	}
	return aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("embedded", "embedded", ""),
		HTTPClient: e.server.Client(), BaseEndpoint: aws.String("http://embedded.invalid"),
	}
}

func openSQSQueue(ctx context.Context, o options, local *embeddedAWS) (queue.Source, requestSender, string, error) {
	cfg := sqs.Config{WaitTime: time.Second} // A short poll lets the demo exit promptly.
	suffix, kind := "", "SQS queue"
	if o.fifo {
		suffix, kind = fifoSuffix, "SQS FIFO queue"
	}
	if o.sns {
		cfg.Envelope = sqs.SNS
		kind += " behind an SNS topic"
	}
	if o.queueURL == "" {
		client := awssqs.NewFromConfig(local.config())
		url, err := makeQueue(ctx, client, suffix)
		if err != nil {
			return nil, nil, "", err
		}
		src, err := sqs.New(client, url, cfg)
		return src, sendSQS(client, url, o), "an " + kind + " in this process", err
	}
	awsCfg, err := config.LoadDefaultConfig(ctx)
	if err != nil {
		return nil, nil, "", err
	}
	src := sqs.Queue(o.queueURL, cfg)
	send := sendSQS(awssqs.NewFromConfig(awsCfg), o.queueURL, o)
	return src, send, "the " + kind + " " + o.queueURL, src.Check(ctx) // Check the endpoint before sending input.
}

func openDynamoTable(ctx context.Context, o options, local *embeddedAWS) (store.Store, string, error) {
	if o.table == "" {
		client := dynamodb.NewFromConfig(local.config())
		if _, err := dynamo.Setup(ctx, client, defaultTable); err != nil {
			return nil, "", err
		}
		s, err := dynamo.New(client, defaultTable, dynamo.Config{})
		return s, "a DynamoDB table in this process", err
	}
	s := dynamo.Table(o.table)
	return s, "the DynamoDB table " + o.table, s.Check(ctx) // Detect a missing table before sending any input.
}

// Resource names used on the embedded AWS emulator.
const (
	defaultQueue = "claimonce-refunds"
	defaultTable = "claimonce"
	fifoSuffix   = ".fifo"
	arnPrefix    = "arn:aws:sqs:us-east-1:000000000000:"
)

// makeQueue creates a queue and its dead-letter queue, as localstack/setup does for an external server.
func makeQueue(ctx context.Context, client *awssqs.Client, suffix string) (url string, err error) {
	work, dead := defaultQueue+suffix, defaultQueue+"-dlq"+suffix
	_, err = client.CreateQueue(ctx, &awssqs.CreateQueueInput{
		QueueName: &dead, Attributes: withFIFOAttribute(suffix, map[string]string{
			"RedriveAllowPolicy": fmt.Sprintf(`{"redrivePermission":"byQueue","sourceQueueArns":[%q]}`, arnPrefix+work),
		}),
	})
	if err != nil {
		return "", err
	}
	out, err := client.CreateQueue(ctx, &awssqs.CreateQueueInput{
		QueueName: &work, Attributes: withFIFOAttribute(suffix, map[string]string{
			"VisibilityTimeout": "60",
			"RedrivePolicy":     fmt.Sprintf(`{"deadLetterTargetArn":%q,"maxReceiveCount":"100"}`, arnPrefix+dead),
		}),
	})
	if err != nil {
		return "", err
	}
	return aws.ToString(out.QueueUrl), nil
}

// withFIFOAttribute sets FifoQueue for FIFO queues only. A standard queue rejects this attribute, even with the value
// false.
func withFIFOAttribute(suffix string, attrs map[string]string) map[string]string {
	if suffix == fifoSuffix {
		attrs["FifoQueue"] = "true"
	}
	return attrs
}

// openMemoryQueue returns an in-memory source and its producer.
func openMemoryQueue() (queue.Source, requestSender) {
	q := memqueue.New(memqueue.Config{})
	return q.Source(), func(_ context.Context, reqs []inputMessage) ([]string, error) {
		var msgs []memqueue.Message
		for _, r := range reqs {
			msgs = append(msgs, memqueue.Message{Attributes: r.Attributes, Body: r.payload()})
		}
		return q.Send(msgs...), nil
	}
}
