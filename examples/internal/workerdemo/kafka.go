package workerdemo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/queue"
)

const (
	defaultTopic    = "claimonce-refunds"
	deadLetterTopic = defaultTopic + "-dlq"
	group           = "refund"
	partitions      = 6
)

// openKafkaTopic opens the topic on the given brokers. If brokers is empty, it starts an in-process broker.
func openKafkaTopic(ctx context.Context, brokers string) (queue.Source, requestSender, string, error) {
	addresses := strings.Split(brokers, ",")
	description := "the Kafka topic " + defaultTopic + " at " + brokers
	// Add kgo.DialTLS() or kgo.SASL(…) here if your brokers need them.
	options := []kgo.Opt{
		// A short session timeout frees a killed worker's partitions sooner. Kafka's default is 45 s.
		kgo.SessionTimeout(6 * time.Second), kgo.HeartbeatInterval(2 * time.Second),
	}
	if brokers == "" {
		var network kfake.VirtualNetwork // No real port is opened. The broker runs until the process exits.
		broker, err := kfake.NewCluster(kfake.Ports(9092), kfake.ListenFn(network.Listen))
		if err != nil {
			return nil, nil, "", err
		}
		addresses = broker.ListenAddrs()
		description = "a Kafka topic in this process"
		options = append(options, kgo.Dialer(network.DialContext))
	}
	producer, err := kgo.NewClient(append(options, kgo.SeedBrokers(addresses...))...)
	if err != nil {
		return nil, nil, "", err
	}
	if err := makeTopics(ctx, producer, defaultTopic, deadLetterTopic); err != nil {
		return nil, nil, "", fmt.Errorf("creating the topics at %s: %w", strings.Join(addresses, ","), err)
	}
	src := kafka.Topic(defaultTopic, kafka.Config{
		Brokers: addresses, Group: group, DeadLetter: deadLetterTopic, Options: options,
	})
	return src, sendKafka(producer), description, nil
}

// sendKafka returns a sender that maps attributes to Kafka headers. It uses the charge ID as the record key, so that
// refunds of the same charge run in order.
func sendKafka(producer *kgo.Client) requestSender {
	return func(ctx context.Context, reqs []inputMessage) (ids []string, err error) {
		var records []*kgo.Record
		for _, r := range reqs {
			record := &kgo.Record{Topic: defaultTopic, Value: r.payload()}
			if charge := r.chargeID(); charge != "" {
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

// makeTopics creates missing topics with the brokers' default replication and retention.
func makeTopics(ctx context.Context, client *kgo.Client, names ...string) error {
	admin := kadm.NewClient(client)
	existing, err := admin.ListTopics(ctx, names...)
	if err != nil {
		return err
	}
	missing := slices.DeleteFunc(names, existing.Has)
	if len(missing) == 0 {
		return nil
	}
	created, err := admin.CreateTopics(ctx, partitions, -1, nil, missing...)
	for _, topic := range created {
		if !errors.Is(topic.Err, kerr.TopicAlreadyExists) { // Another worker may have created it first.
			err = errors.Join(err, topic.Err)
		}
	}
	if err != nil {
		return err
	}
	return awaitTopics(ctx, client, missing)
}

// awaitTopics waits until every broker knows about the topics, because new topics take time to propagate.
func awaitTopics(ctx context.Context, client *kgo.Client, names []string) error {
	req := kmsg.NewPtrMetadataRequest()
	for _, name := range names {
		topic := kmsg.NewMetadataRequestTopic()
		topic.Topic = &name
		req.Topics = append(req.Topics, topic)
	}
	unknown := func(t kmsg.MetadataResponseTopic) bool { return t.ErrorCode == kerr.UnknownTopicOrPartition.Code }
	for _, broker := range client.DiscoveredBrokers() {
		for {
			resp, err := req.RequestWith(ctx, broker)
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(resp.Topics, unknown) {
				break
			}
			select {
			case <-time.After(50 * time.Millisecond):
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
	}
	return nil
}
