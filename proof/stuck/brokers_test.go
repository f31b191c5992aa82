//go:build long

package stuck_test

import (
	"context"
	"encoding/json"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/internal/testkit/alarmtest"
	"github.com/claimonce/claimonce/internal/testkit/policytest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
)

type broker interface {
	source() queue.Source
	send(group, body string)
}

// sqsQueue has the settings of the Terraform module.
type sqsQueue struct {
	t       *testing.T
	client  *awssqs.Client
	url     string
	metrics alarmtest.Queue
}

func newQueue(t *testing.T) *sqsQueue {
	t.Helper()
	server := awstest.New()
	client := awssqs.NewFromConfig(aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: server.Client(), BaseEndpoint: aws.String("http://aws.invalid"),
	})
	return &sqsQueue{
		t: t, client: client, url: policytest.MakeQueues(t, client, "refunds"),
		metrics: alarmtest.Queue{Server: server, Name: "refunds", DeadLetters: "refunds-dlq"},
	}
}

func (q *sqsQueue) source() queue.Source { return must(sqs.New(q.client, q.url, sqs.Config{})) }

func (q *sqsQueue) send(_, body string) {
	must(q.client.SendMessage(q.t.Context(), &awssqs.SendMessageInput{QueueUrl: &q.url, MessageBody: &body}))
}

// poll is one turn of Lambda's event source mapping. It returns nil if there is no message.
func (q *sqsQueue) poll(ctx context.Context, batch int32) json.RawMessage {
	out, err := q.client.ReceiveMessage(ctx, &awssqs.ReceiveMessageInput{
		QueueUrl: &q.url, MaxNumberOfMessages: batch, WaitTimeSeconds: 20, VisibilityTimeout: 180,
		MessageSystemAttributeNames: []types.MessageSystemAttributeName{"All"},
	})
	if err != nil || len(out.Messages) == 0 {
		return nil
	}
	var all []map[string]any
	for _, m := range out.Messages {
		all = append(all, map[string]any{
			"messageId": m.MessageId, "receiptHandle": m.ReceiptHandle, "body": m.Body, "attributes": m.Attributes,
			"eventSource": "aws:sqs", "eventSourceARN": "arn:aws:sqs:us-east-1:000000000000:refunds",
		})
	}
	return must(json.Marshal(map[string]any{"Records": all}))
}

// topic has one partition, and no retry topic.
type topic struct {
	t        *testing.T
	producer *kgo.Client
	config   kafka.Config
}

func newTopic(t *testing.T) *topic {
	t.Helper()
	network := &kfake.VirtualNetwork{}
	cluster := must(kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(9092), kfake.ListenFn(network.Listen),
		kfake.SeedTopics(1, "refunds", "dead")))
	t.Cleanup(cluster.Close)
	options := []kgo.Opt{kgo.Dialer(network.DialContext), kgo.DisableClientMetrics()}
	producing := append([]kgo.Opt{kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.ProducerLinger(0)}, options...)
	producer := must(kgo.NewClient(producing...))
	t.Cleanup(producer.Close)
	config := kafka.Config{Brokers: cluster.ListenAddrs(), Group: "g", DeadLetter: "dead", Options: options}
	return &topic{t, producer, config}
}

func (k *topic) source() queue.Source { return kafka.Topic("refunds", k.config) }

func (k *topic) send(group, body string) {
	record := &kgo.Record{Topic: "refunds", Key: []byte(group), Value: []byte(body)}
	must(0, k.producer.ProduceSync(k.t.Context(), record).FirstErr())
}
