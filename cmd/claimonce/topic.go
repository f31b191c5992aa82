package main

import (
	"context"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/queue"
)

// client returns a Kafka client without a consumer group.
func (k *kafkaFlags) client(a *app, more ...kgo.Opt) (*kgo.Client, error) {
	opts, err := k.access(a.env("CLAIMONCE_KAFKA_PASSWORD"))
	if err != nil {
		return nil, err
	}
	return kgo.NewClient(append(append(append(opts, a.kafka...), more...), kgo.SeedBrokers(k.brokers...))...)
}

// latest is how many records of a partition are looked at, at most.
const latest = 10

// lookAtTopic reads the latest records without a group, so it causes no rebalance and commits no offset.
func (a *app) lookAtTopic(ctx context.Context, c *checkup, worker *consumer.Consumer) error {
	client, err := c.broker.kafka.client(a, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if err != nil {
		return err
	}
	defer client.Close()
	waiting, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	ends, err := lastOf(waiting, client, c.broker.kafka.topic)
	var got []*queue.Message
	if err == nil && len(ends) > 0 {
		client.AddConsumePartitions(map[string]map[int32]kgo.Offset{c.broker.kafka.topic: ends})
		fetches := client.PollRecords(waiting, latest)
		for _, r := range fetches.Records() {
			got = append(got, messageOf(r))
		}
		err = fetches.Err()
	}
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case len(got) > 0:
		c.judge(ctx, worker, got)
	case errors.Is(err, kerr.UnknownTopicOrPartition): // the worker's own check has said it
	case err != nil && waiting.Err() == nil:
		c.errors(fmt.Errorf("the records of the topic %s cannot be read: %w", c.broker.kafka.topic, err))
	case err == nil && len(ends) == 0:
		c.note(true, "the topic is empty, so that no message was looked at", "")
	default: // the broker is slow, or a transaction that is open hides the latest
		c.note(true, "no record of the topic could be read in five seconds, so that no message was looked at", "")
	}
	return nil
}

// lastOf returns the offsets of the latest records in each non-empty partition.
func lastOf(ctx context.Context, client *kgo.Client, topic string) (map[int32]kgo.Offset, error) {
	admin := kadm.NewClient(client)
	starts, err := admin.ListStartOffsets(ctx, topic)
	if err != nil {
		return nil, err
	}
	ends, err := admin.ListEndOffsets(ctx, topic)
	if err != nil {
		return nil, err
	}
	found := map[int32]kgo.Offset{}
	ends.Each(func(end kadm.ListedOffset) {
		if start, ok := starts.Lookup(topic, end.Partition); ok && start.Offset < end.Offset {
			found[end.Partition] = kgo.NewOffset().At(max(start.Offset, end.Offset-latest))
		}
	})
	return found, ends.Error()
}

// messageOf is a record as its consumer sees it, as far as its key and age go.
func messageOf(r *kgo.Record) *queue.Message {
	m := &queue.Message{ID: fmt.Sprintf("%s/%d/%d", r.Topic, r.Partition, r.Offset), Body: r.Value, SentAt: r.Timestamp}
	for _, h := range r.Headers {
		m.Attributes = append(m.Attributes, queue.Attribute{Name: h.Key, Value: h.Value, Binary: !utf8.Valid(h.Value)})
	}
	return m
}
