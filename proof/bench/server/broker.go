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

	"github.com/claimonce/claimonce/proof/bench/task"
)

const (
	partitions = 8
	keys       = 1000 // distinct Kafka keys; records with one key run in order
)

// A broker has one topic, and one for dead letters. The consumer group has the topic's name.
type broker struct {
	own     *kfake.Cluster // nil: somebody else's
	client  *kgo.Client
	addrs   []string
	topic   string
	records int
	asked   map[string]*kfake.FaultHandle
}

func newBroker(ctx context.Context, req Request) (*broker, error) {
	b := &broker{
		addrs:   req.Brokers,
		topic:   "refunds-" + strconv.FormatInt(time.Now().UnixNano(), 36),
		records: req.Messages,
		asked:   map[string]*kfake.FaultHandle{},
	}
	if len(req.Brokers) == 0 {
		var err error
		b.own, err = kfake.NewCluster(kfake.NumBrokers(1))
		if err != nil {
			return nil, fmt.Errorf("the broker: %w", err)
		}
		b.addrs = b.own.ListenAddrs()
	}
	if err := b.fill(ctx, req); err != nil {
		b.Close()
		return nil, err
	}
	if b.own != nil {
		for _, k := range []kmsg.Key{kmsg.Fetch, kmsg.OffsetCommit, kmsg.Heartbeat} {
			b.asked[k.Name()] = b.own.Fault(kfake.Fault{Keys: []kmsg.Key{k}, Observe: true, Count: -1})
		}
	}
	return b, nil
}

func (b *broker) fill(ctx context.Context, req Request) error {
	var err error
	b.client, err = kgo.NewClient(kgo.SeedBrokers(b.addrs...), kgo.DefaultProduceTopic(b.topic))
	if err != nil {
		return fmt.Errorf("the client: %w", err)
	}
	retention := "604800000" // a week
	made, err := kadm.NewClient(b.client).CreateTopics(ctx, partitions, -1,
		map[string]*string{"retention.ms": &retention}, b.topic, b.topic+"-dead")
	if err == nil {
		err = made.Error()
	}
	if err != nil {
		return fmt.Errorf("the topics: %w", err)
	}
	first := kgo.FirstErrPromise{}
	for i := range req.Messages {
		r := &kgo.Record{
			Key: []byte(strconv.Itoa(i % keys)), Value: []byte(body(i)),
			Headers: []kgo.RecordHeader{{Key: task.KeyAttribute, Value: []byte(key(i))}},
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

func (b *broker) Task() task.Task {
	return task.Task{Brokers: b.addrs, Topic: b.topic, DeadLetter: b.topic + "-dead"}
}

// left counts the records behind the committed offsets.
func (b *broker) left(ctx context.Context) (int, error) {
	offsets, err := kadm.NewClient(b.client).FetchOffsets(ctx, b.topic)
	if err != nil {
		return 0, fmt.Errorf("the committed offsets: %w", err)
	}
	n := b.records
	offsets.Each(func(req kadm.OffsetResponse) { n -= int(max(0, req.At)) })
	return n, nil
}

func (b *broker) tally(ctx context.Context) (Tally, error) {
	n, err := b.left(ctx)
	if err != nil {
		return Tally{}, err
	}
	t := Tally{Left: n, Calls: map[string]int{}}
	for name, n := range b.asked {
		t.Calls[name] = n.Hits()
	}
	return t, nil
}

func (b *broker) Close() {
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

// A brokerWithTable has the messages in Kafka, and their records in DynamoDB.
type brokerWithTable struct {
	*broker

	cloud *Cloud // Its queue stays empty.
}

func newBrokerWithTable(ctx context.Context, req Request) (*brokerWithTable, error) {
	b, err := newBroker(ctx, req)
	if err != nil {
		return nil, err
	}
	req.Messages = 0
	cloud, err := NewCloud(ctx, req)
	if err != nil {
		b.Close()
		return nil, err
	}
	return &brokerWithTable{b, cloud}, nil
}

func (b *brokerWithTable) Task() task.Task {
	t := b.broker.Task()
	t.Endpoint = b.cloud.listener.URL()
	t.Table = table
	return t
}

func (b *brokerWithTable) tally(ctx context.Context) (Tally, error) {
	t, err := b.cloud.tally(ctx)
	if err != nil {
		return Tally{}, err
	}
	ofTopic, err := b.broker.tally(ctx)
	t.Left = ofTopic.Left
	maps.Copy(t.Calls, ofTopic.Calls)
	return t, err
}

func (b *brokerWithTable) Close() {
	b.broker.Close()
	b.cloud.Close()
}
