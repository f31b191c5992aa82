package producer_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/producer"
	"github.com/claimonce/claimonce/queue"
)

// BenchmarkEnqueue sends the same jobs with Enqueue and with a hand-written batching loop, in turns, and reports the
// ratio of their times. It uses the Kafka brokers in CLAIMONCE_KAFKA_BROKERS, or else a fake.
func BenchmarkEnqueue(b *testing.B) {
	for _, n := range []int{1, 10_000} {
		jobs := invoices(n)
		for _, name := range []string{"jobs", "jobs.fifo"} {
			b.Run(name+"/"+strconv.Itoa(n), func(b *testing.B) {
				client := newSQSClient(awstest.New())
				ours, theirs := newQueue(b, client, name), newQueue(b, client, "by-hand-"+name)
				compare(b, ours, jobs, func() error { return sendToQueueByHand(b.Context(), client, theirs, jobs) })
			})
		}
		b.Run("kafka/"+strconv.Itoa(n), func(b *testing.B) {
			brokers, topic := createTopic(b, nil)
			client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.DefaultProduceTopic(topic))
			if err != nil {
				b.Fatal(err)
			}
			defer client.Close()
			byHand := func() error { return produceByHand(b.Context(), client, jobs) }
			compare(b, openTopic(b, brokers, topic), jobs, byHand)
		})
	}
}

func compare(b *testing.B, to broker, jobs []producer.Job[Invoice], byHand func() error) {
	b.Helper()
	enqueue := func() error { return producer.Enqueue(b.Context(), to.sender, to.to, jobs...) }
	timed := func(send func() error) time.Duration {
		start := time.Now()
		if err := send(); err != nil {
			b.Fatal(err)
		}
		return time.Since(start)
	}
	timed(enqueue) // Neither side is charged for connecting.
	timed(byHand)
	var ratios []float64
	for b.Loop() {
		ratios = append(ratios, float64(timed(enqueue))/float64(timed(byHand)))
	}
	slices.Sort(ratios)
	b.ReportMetric(ratios[len(ratios)/2], "x-by-hand")
}

func sendToQueueByHand(ctx context.Context, client *awssqs.Client, to broker, jobs []producer.Job[Invoice]) error {
	now := time.Now().Format(time.RFC3339Nano)
	for chunk := range slices.Chunk(jobs, 10) {
		in := &awssqs.SendMessageBatchInput{QueueUrl: &to.to}
		for i, job := range chunk {
			body, _ := json.Marshal(job.Body) // An Invoice can always be encoded.
			e := types.SendMessageBatchRequestEntry{
				Id: new(strconv.Itoa(i)), MessageBody: new(string(body)),
				MessageAttributes: map[string]types.MessageAttributeValue{
					queue.DefaultKeyAttribute:       {DataType: new("String"), StringValue: &job.Key},
					queue.DefaultCreatedAtAttribute: {DataType: new("String"), StringValue: &now},
				},
			}
			if to.isOrdered {
				e.MessageGroupId, e.MessageDeduplicationId = &job.Key, new(rand.Text())
			}
			in.Entries = append(in.Entries, e)
		}
		if out, err := client.SendMessageBatch(ctx, in); err != nil || len(out.Failed) > 0 {
			return errors.Join(errors.New("a batch failed"), err)
		}
	}
	return nil
}

func produceByHand(ctx context.Context, client *kgo.Client, jobs []producer.Job[Invoice]) error {
	now := []byte(time.Now().Format(time.RFC3339Nano))
	records := make([]*kgo.Record, len(jobs))
	for i, job := range jobs {
		body, _ := json.Marshal(job.Body) // An Invoice can always be encoded.
		records[i] = &kgo.Record{Key: []byte(job.Key), Value: body, Headers: []kgo.RecordHeader{
			{Key: queue.DefaultKeyAttribute, Value: []byte(job.Key)},
			{Key: queue.DefaultCreatedAtAttribute, Value: now},
		}}
	}
	return client.ProduceSync(ctx, records...).FirstErr()
}

// createTopic creates a topic and its dead-letter topic, in CLAIMONCE_KAFKA_BROKERS or else on a fake broker.
func createTopic(tb testing.TB, configs map[string]*string) (brokers []string, topic string) {
	tb.Helper()
	brokers, topic = strings.Split(os.Getenv("CLAIMONCE_KAFKA_BROKERS"), ","), "jobs-"+rand.Text()
	if brokers[0] == "" {
		cluster := kfake.MustCluster(kfake.NumBrokers(1))
		tb.Cleanup(cluster.Close)
		brokers = cluster.ListenAddrs()
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.UnknownTopicRetries(-1))
	if err != nil {
		tb.Fatal(err)
	}
	defer client.Close()
	created, err := kadm.NewClient(client).CreateTopics(tb.Context(), 4, -1, configs, topic, topic+".dead")
	if err := errors.Join(err, created.Error()); err != nil {
		tb.Fatal(err)
	}
	return brokers, topic
}
