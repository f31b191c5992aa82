package doctor

import (
	"context"
	"errors"
	"fmt"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// sampleTopic reads the latest records without a group, so it causes no rebalance and commits no offset.
func (c *checkup) sampleTopic(ctx context.Context, topic string, ledger *dedupe.Ledger) {
	client, err := c.Worker.Kafka.Client()
	if err != nil {
		c.errors(err)
		return
	}
	defer client.Close()
	waiting, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	ends, err := latestOffsets(waiting, client, topic)
	var got []*queue.Message
	if err == nil && len(ends) > 0 {
		client.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: ends})
		fetches := client.PollRecords(waiting, sampleSize)
		for _, r := range fetches.Records() {
			got = append(got, messageOf(r))
		}
		err = fetches.Err()
	}
	switch {
	case len(got) > 0:
		c.messages(ctx, ledger, got)
	case errors.Is(err, kerr.UnknownTopicOrPartition): // The worker's own check reports this.
	case err != nil && waiting.Err() == nil:
		c.errors(fmt.Errorf("the records of the topic %s cannot be read: %w", topic, err))
	case err == nil && len(ends) == 0:
		c.note(true, "the topic "+topic+" is empty, so no message was checked", "")
	default: // The broker is slow, or an open transaction hides the latest records.
		c.note(true, "no record of "+topic+" could be read in five seconds, so no message was checked", "")
	}
}

// latestOffsets returns the offsets of the latest records in each non-empty partition.
func latestOffsets(ctx context.Context, client *kgo.Client, topic string) (map[int32]kgo.Offset, error) {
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
			found[end.Partition] = kgo.NewOffset().At(max(start.Offset, end.Offset-sampleSize))
		}
	})
	return found, ends.Error()
}

// messageOf converts the parts of a record that determine its key and age.
func messageOf(r *kgo.Record) *queue.Message {
	m := &queue.Message{ID: fmt.Sprintf("%s/%d/%d", r.Topic, r.Partition, r.Offset), Body: r.Value, SentAt: r.Timestamp}
	m.Topic, m.RecordKey = r.Topic, r.Key
	for _, h := range r.Headers {
		m.Attributes = append(m.Attributes, queue.Attribute{Name: h.Key, Value: h.Value, Binary: !utf8.Valid(h.Value)})
	}
	return m
}
