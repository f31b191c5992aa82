//go:build proof

package flow_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	onlambda "github.com/claimonce/claimonce/adapters/lambda"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/queue"
)

func (w *world) createQueue() {
	w.queues = awssqs.NewFromConfig(awsConfig(w.server.Client()))
	visibility := 60
	if w.cheap {
		visibility = 7200 // Extensions would take most of the CPU.
	}
	attrs := map[string]string{"VisibilityTimeout": strconv.Itoa(cmp.Or(w.visibility, visibility))}
	w.name, w.dead = "work", "dead"
	if w.fifo {
		w.name, w.dead = "work.fifo", "dead.fifo"
		attrs["FifoQueue"] = "true"
	}
	must(w.queues.CreateQueue(w.ctx, &awssqs.CreateQueueInput{QueueName: &w.dead, Attributes: attrs}))
	attrs["RedrivePolicy"] = fmt.Sprintf(`{"deadLetterTargetArn":%q,"maxReceiveCount":%d}`,
		arn(w.dead), cmp.Or(w.maxReceives, 100))
	w.url = *must(w.queues.CreateQueue(w.ctx, &awssqs.CreateQueueInput{QueueName: &w.name, Attributes: attrs})).QueueUrl
}

func arn(name string) string { return "arn:aws:sqs:us-east-1:000000000000:" + name }

func (w *world) sendToQueue(jobs []job) {
	for batch := range slices.Chunk(jobs, 10) {
		in := &awssqs.SendMessageBatchInput{QueueUrl: &w.url}
		for _, j := range batch {
			key := strconv.Itoa(j.N)
			e := types.SendMessageBatchRequestEntry{Id: &key, MessageBody: new(string(must(json.Marshal(j))))}
			e.MessageAttributes = map[string]types.MessageAttributeValue{
				queue.DefaultKeyAttribute: {DataType: aws.String("String"), StringValue: &key},
			}
			if w.fifo {
				e.MessageGroupId, e.MessageDeduplicationId = &j.Group, &key
			}
			in.Entries = append(in.Entries, e)
		}
		must(w.queues.SendMessageBatch(w.ctx, in))
	}
}

// left counts the messages in the queue. It is 0 on Kafka.
func (w *world) left() int { return len(w.server.Messages(w.name)) }

func (w *world) deadLetters() int {
	if w.kafka {
		return int(w.topic.cluster.PartitionInfo("dead", 0).HighWatermark)
	}
	return len(w.server.Messages(w.dead))
}

// invokeUntilEmpty is a model of Lambda's event source mapping, with batches of ten and a timeout of 30 s.
func (w *world) invokeUntilEmpty(cfg consumer.Config, limit time.Duration) {
	function := onlambda.SQS(w.complete(cfg, w.newLink(), w.newLink()))
	in := &awssqs.ReceiveMessageInput{
		QueueUrl: &w.url, MaxNumberOfMessages: 10, WaitTimeSeconds: 20, MessageAttributeNames: []string{"All"},
		MessageSystemAttributeNames: []types.MessageSystemAttributeName{"All"},
	}
	for w.left() > 0 && w.now() < limit {
		var records []map[string]any
		for _, m := range must(w.queues.ReceiveMessage(w.ctx, in)).Messages {
			key := map[string]any{
				"dataType": "String", "stringValue": m.MessageAttributes[queue.DefaultKeyAttribute].StringValue,
			}
			records = append(records, map[string]any{
				"messageId": m.MessageId, "receiptHandle": m.ReceiptHandle, "body": m.Body,
				"attributes": m.Attributes, "messageAttributes": map[string]any{queue.DefaultKeyAttribute: key},
				"eventSource": "aws:sqs", "eventSourceARN": arn(w.name),
			})
		}
		if len(records) > 0 {
			ctx, cancel := context.WithTimeout(w.ctx, 30*time.Second)
			_ = function(ctx, must(json.Marshal(map[string]any{"Records": records}))) // It deletes what it finishes.
			cancel()
		}
	}
}

// A topic is a Kafka broker that answers at once. A job's group is its record's key.
type topic struct {
	cluster  *kfake.Cluster
	producer *kgo.Client
	config   kafka.Config
}

func newTopic(s setup) *topic {
	network := &kfake.VirtualNetwork{}
	cluster := must(kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(9092), kfake.ListenFn(network.Listen),
		kfake.SeedTopics(int32(cmp.Or(s.partitions, 1)), "work"), kfake.SeedTopics(1, "dead", "retry")))
	options := []kgo.Opt{kgo.Dialer(network.DialContext), kgo.DisableClientMetrics()}
	producing := append([]kgo.Opt{kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.ProducerLinger(0)}, options...)
	config := kafka.Config{Brokers: cluster.ListenAddrs(), Group: "g", DeadLetter: "dead", Options: options}
	if s.retryTopic {
		config.Retry = "retry"
	}
	return &topic{cluster, must(kgo.NewClient(producing...)), config}
}

func (t *topic) source() queue.Source { return kafka.Topic("work", t.config) }

func (t *topic) produce(ctx context.Context, jobs []job) {
	records := make([]*kgo.Record, len(jobs))
	for i, j := range jobs {
		records[i] = &kgo.Record{
			Topic: "work", Key: []byte(j.Group), Value: must(json.Marshal(j)),
			Headers: []kgo.RecordHeader{{Key: queue.DefaultKeyAttribute, Value: []byte(strconv.Itoa(j.N))}},
		}
	}
	must(0, t.producer.ProduceSync(ctx, records...).FirstErr())
}

func (t *topic) close() {
	t.producer.Close()
	t.cluster.Close()
}
