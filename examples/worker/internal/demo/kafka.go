package demo

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/queue"
)

const (
	defaultTopic = "claimonce-refunds"
	deadTopic    = defaultTopic + "-dlq"
	partitions   = 6
)

// kafkaTopic opens the topic at the given brokers. Without any, it starts a broker in this process.
func kafkaTopic(ctx context.Context, brokers string) (queue.Source, sender, string, error) {
	addresses, where := strings.Split(brokers, ","), "the Kafka topic "+defaultTopic+" at "+brokers
	// Add kgo.DialTLS() or kgo.SASL(…) here if your brokers need them.
	options := []kgo.Opt{
		// A short session frees a killed worker's partitions sooner. Kafka's default is 45 s.
		kgo.SessionTimeout(6 * time.Second), kgo.HeartbeatInterval(2 * time.Second),
	}
	if brokers == "" {
		var network kfake.VirtualNetwork // It opens no port, and the broker ends with the process.
		broker, err := kfake.NewCluster(kfake.Ports(9092), kfake.ListenFn(network.Listen))
		if err != nil {
			return nil, nil, "", err
		}
		addresses, where = broker.ListenAddrs(), "a Kafka topic in this process"
		options = append(options, kgo.Dialer(network.DialContext))
	}
	producer, err := kgo.NewClient(append(options, kgo.SeedBrokers(addresses...))...)
	if err != nil {
		return nil, nil, "", err
	}
	if err := makeTopics(ctx, producer, defaultTopic, deadTopic); err != nil {
		return nil, nil, "", fmt.Errorf("the topics at %s: %w", strings.Join(addresses, ","), err)
	}
	src := kafka.Topic(defaultTopic, kafka.Config{
		Brokers: addresses, Group: operation, DeadLetter: deadTopic, Options: options,
	})
	return src, sendKafka(producer), where, nil
}

// sendKafka sends the attributes as headers. The charge is the Kafka key, so that its refunds run in order.
func sendKafka(producer *kgo.Client) sender {
	return func(ctx context.Context, reqs []request) (ids []string, err error) {
		var records []*kgo.Record
		for _, r := range reqs {
			record := &kgo.Record{Topic: defaultTopic, Value: r.payload()}
			if charge := r.charge(); charge != "" {
				record.Key = []byte(charge)
			}
			for name, v := range r.Attributes {
				record.Headers = append(record.Headers, kgo.RecordHeader{Key: name, Value: []byte(v)})
			}
			records = append(records, record)
		}
		sent := producer.ProduceSync(ctx, records...)
		for _, s := range sent {
			ids = append(ids, fmt.Sprintf("%s/%d/%d", s.Record.Topic, s.Record.Partition, s.Record.Offset))
		}
		return ids, sent.FirstErr()
	}
}
