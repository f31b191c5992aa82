package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	group           = "mailer"
	topic           = "emails"
	deadLetterTopic = "emails.dead"
)

func newKafkaClient(opts ...kgo.Opt) (*kgo.Client, error) {
	// The client commits only the records that the loop has marked: every five seconds, at a rebalance, and in Close.
	return kgo.NewClient(append(opts, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.AutoCommitMarks())...)
}

// consume handles records in order until ctx ends. It marks a record for commit only after handling it, so a crash at
// any point causes a redelivery rather than a lost record.
//
// A rebalance can revoke the partition while a record is being handled. The new owner then gets that record too, and
// dedupe.Do lets only one of them send its email.
func consume(ctx context.Context, kafka *kgo.Client, m *mailer) {
	for ctx.Err() == nil {
		fetches := kafka.PollRecords(ctx, 1) // After a rebalance, the rest of a batch could belong to another member.
		if err := fetches.Err(); err != nil && ctx.Err() == nil {
			m.log.ErrorContext(ctx, "cannot fetch", "err", err)
		}
		for _, r := range fetches.Records() {
			position := fmt.Sprintf("%s/%d/%d", r.Topic, r.Partition, r.Offset)
			deadLetter := func(reason error) error {
				return kafka.ProduceSync(ctx, deadLetterOf(r, reason)).FirstErr()
			}
			if err := m.handle(ctx, position, r.Value, deadLetter); err != nil {
				return
			}
			kafka.MarkCommitRecords(r)
		}
	}
}

func deadLetterOf(r *kgo.Record, reason error) *kgo.Record {
	headers := append(slices.Clone(r.Headers), kgo.RecordHeader{Key: "Reason", Value: []byte(reason.Error())})
	return &kgo.Record{Topic: deadLetterTopic, Key: r.Key, Value: r.Value, Headers: headers}
}
