package server

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/tests/bench/task"
)

const (
	partitions = 8
	keys       = 1000 // number of distinct Kafka keys; records with the same key are processed in order
)

// A kafkaBackend provides a prefilled topic and a dead-letter topic for one benchmark run. The consumer group is named
// after the topic.
type kafkaBackend struct {
	own      *kfake.Cluster // nil if the run uses an external broker
	client   *kgo.Client
	addrs    []string
	topic    string
	records  int
	requests map[string]*kfake.FaultHandle
}

func newKafkaBackend(ctx context.Context, req Request) (*kafkaBackend, error) {
	b := &kafkaBackend{
		addrs:    req.Brokers,
		topic:    "refunds-" + strconv.FormatInt(time.Now().UnixNano(), 36),
		records:  req.Messages,
		requests: map[string]*kfake.FaultHandle{},
	}
	if len(req.Brokers) == 0 {
		var err error
		b.own, err = kfake.NewCluster(kfake.NumBrokers(1))
		if err != nil {
			return nil, fmt.Errorf("starting the broker: %w", err)
		}
		b.addrs = b.own.ListenAddrs()
	}
	if err := b.fillTopic(ctx, req); err != nil {
		b.Close()
		return nil, err
	}
	if b.own != nil {
		for _, k := range []kmsg.Key{kmsg.Fetch, kmsg.OffsetCommit, kmsg.Heartbeat} {
			b.requests[k.Name()] = b.own.Fault(kfake.Fault{Keys: []kmsg.Key{k}, Observe: true, Count: -1})
		}
	}
	return b, nil
}

func (b *kafkaBackend) fillTopic(ctx context.Context, req Request) error {
	var err error
	b.client, err = kgo.NewClient(kgo.SeedBrokers(b.addrs...), kgo.DefaultProduceTopic(b.topic))
	if err != nil {
		return fmt.Errorf("creating the Kafka client: %w", err)
	}
	retention := "604800000" // a week
	made, err := kadm.NewClient(b.client).CreateTopics(ctx, partitions, -1,
		map[string]*string{"retention.ms": &retention}, b.topic, b.topic+"-dead")
	if err == nil {
		err = made.Error()
	}
	if err != nil {
		return fmt.Errorf("creating topics: %w", err)
	}
	first := kgo.FirstErrPromise{}
	for i := range req.Messages {
		r := &kgo.Record{
			Key: []byte(strconv.Itoa(i % keys)), Value: []byte(messageBody(i)),
			Headers: []kgo.RecordHeader{{Key: task.KeyAttribute, Value: []byte(messageKey(i))}},
		}
		if req.Tenants > 0 {
			tenant := fmt.Appendf(nil, "tenant-%05d", i%req.Tenants)
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: task.TenantAttribute, Value: tenant})
		}
		b.client.Produce(ctx, r, first.Promise())
	}
	if err := first.Err(); err != nil {
		return fmt.Errorf("producing: %w", err)
	}
	return nil
}

func (b *kafkaBackend) Task() task.Task {
	return task.Task{Brokers: b.addrs, Topic: b.topic, DeadLetter: b.topic + "-dead"}
}

// backlog counts the records whose offsets are not committed yet.
func (b *kafkaBackend) backlog(ctx context.Context) (int, error) {
	offsets, err := kadm.NewClient(b.client).FetchOffsets(ctx, b.topic)
	if err != nil {
		return 0, fmt.Errorf("fetching committed offsets: %w", err)
	}
	n := b.records
	offsets.Each(func(req kadm.OffsetResponse) { n -= int(max(0, req.At)) })
	return n, nil
}

func (b *kafkaBackend) stats(ctx context.Context) (RunStats, error) {
	n, err := b.backlog(ctx)
	if err != nil {
		return RunStats{}, err
	}
	t := RunStats{Left: n, Calls: map[string]int{}}
	for name, n := range b.requests {
		t.Calls[name] = n.Hits()
	}
	return t, nil
}

func (b *kafkaBackend) Close() {
	if b.client != nil {
		if b.own == nil {
			_, _ = kadm.NewClient(b.client).DeleteTopics(context.Background(), b.topic, b.topic+"-dead")
		}
		b.client.Close()
	}
	if b.own != nil {
		b.own.Close()
	}
}

// A kafkaDynamoBackend serves messages from Kafka and stores their idempotency records in DynamoDB.
type kafkaDynamoBackend struct {
	*kafkaBackend

	cloud *AWSBackend // Only the table is used; the queue stays empty.
}

func newKafkaDynamoBackend(ctx context.Context, req Request) (*kafkaDynamoBackend, error) {
	b, err := newKafkaBackend(ctx, req)
	if err != nil {
		return nil, err
	}
	req.Messages = 0
	cloud, err := NewAWSBackend(ctx, req)
	if err != nil {
		b.Close()
		return nil, err
	}
	return &kafkaDynamoBackend{b, cloud}, nil
}

func (b *kafkaDynamoBackend) Task() task.Task {
	t := b.kafkaBackend.Task()
	t.Endpoint = b.cloud.listener.URL()
	t.Table = table
	return t
}

func (b *kafkaDynamoBackend) stats(ctx context.Context) (RunStats, error) {
	t, err := b.cloud.stats(ctx)
	if err != nil {
		return RunStats{}, err
	}
	ofTopic, err := b.kafkaBackend.stats(ctx)
	t.Left = ofTopic.Left
	maps.Copy(t.Calls, ofTopic.Calls)
	return t, err
}

func (b *kafkaDynamoBackend) Close() {
	b.kafkaBackend.Close()
	b.cloud.Close()
}
