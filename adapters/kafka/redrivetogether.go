package kafka

import (
	"context"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/queue"
)

// Waiting for each record's acknowledgment would keep a redrive in order, but limit it to one record per round trip.
// This file writes several records as one batch per partition instead. A broker stores or rejects a batch as a whole
// (KIP-467), so no record can overtake an earlier one that failed.

const (
	maxRedrivenTogether = 64
	// maxBytesTogether keeps the records of one write well below the size at which the client starts another batch.
	maxBytesTogether = 256 << 10
)

// RedriveTogether is a shortcut for calling [Source.Redrive] with each message and its topic, in order. It reports
// which messages it has sent and acked; sent may be shorter than messages. It stops without an error at a message that
// Redrive would refuse and at a batch that the broker rejects, and the caller then passes the rest to Redrive, which
// says which one is at fault. After an error, the rest may or may not have been sent.
//
// Package kafkaadmin calls this method through a message's Receipt. The calls must not be concurrent.
func (r *recordDelivery) RedriveTogether(
	ctx context.Context, messages []*queue.Message, topics []string, formerNames func(topic string) []string,
) (sent []bool, _ error) {
	s := r.part.source
	var deliveries []*recordDelivery
	var records []*kgo.Record
	for i, m := range messages[:min(len(messages), maxRedrivenTogether)] {
		delivery, record, err := s.copyForRedrive(m, topics[i], formerNames(topics[i]))
		if err != nil || !s.canCommitRedrivesTogether(delivery) {
			break
		}
		deliveries = append(deliveries, delivery)
		records = append(records, record)
	}
	// Each write has its own timeout, because many large records can take long on a slow connection.
	for len(sent) < len(records) && !slices.Contains(sent, false) {
		var failedTopic string
		err := s.producer.withProduceTimeout(ctx, func(ctx context.Context) (failure error) {
			for _, err := range s.producer.ordered.produceNext(ctx, records[len(sent):]) {
				i := len(sent)
				sent = append(sent, err == nil)
				if err == nil {
					s.trackRedrive(deliveries[i])
					s.markForwardedRecordDone(deliveries[i])
				} else if failure == nil && !isRecordError(err) {
					failure, failedTopic = err, topics[i]
				}
			}
			return failure
		})
		if err != nil {
			return sent, s.wrapError("redrive to the topic "+failedTopic, err)
		}
	}
	return sent, nil
}

// An orderedProducer writes lists of records in order. It creates its client on first use, which a worker never makes.
// Only close may be called concurrently.
type orderedProducer struct {
	opts        []kgo.Opt
	knownTopics []string // the topics whose partitions the client has loaded

	once      sync.Once // sets the fields below
	client    *kgo.Client
	clientErr error
}

// produceNext writes as many of the first records as it can at once, and at least one. It returns the result of each.
func (p *orderedProducer) produceNext(ctx context.Context, records []*kgo.Record) []error {
	results := p.write(ctx, records[:p.countNextWrite(records)])
	if results[0] == nil && !slices.Contains(p.knownTopics, records[0].Topic) {
		p.knownTopics = append(p.knownTopics, records[0].Topic)
	}
	return results
}

// countNextWrite returns how many of the records are certain to form one batch per partition. A topic's first record
// is written alone, because the client starts to send while it is still assigning the waiting records to partitions.
func (p *orderedProducer) countNextWrite(records []*kgo.Record) int {
	size := 0
	for i, r := range records {
		size += len(r.Key) + len(r.Value)
		for _, h := range r.Headers {
			size += len(h.Key) + len(h.Value)
		}
		if size > maxBytesTogether || !slices.Contains(p.knownTopics, r.Topic) {
			return max(i, 1)
		}
	}
	return len(records)
}

// write buffers all the records before it sends any, and returns the result of each.
func (p *orderedProducer) write(ctx context.Context, records []*kgo.Record) []error {
	p.once.Do(func() {
		p.client, p.clientErr = kgo.NewClient(append(slices.Clip(p.opts),
			kgo.ManualFlushing(), kgo.ProducerBatchMaxBytes(maxProduceBytes))...)
	})
	if p.clientErr != nil {
		return slices.Repeat([]error{p.clientErr}, len(records))
	}
	acks := make([]chan error, len(records))
	for i, r := range records {
		acks[i] = make(chan error, 1)
		clone := *r // Copy r, because the client may modify the record even after this function returns.
		p.client.Produce(ctx, &clone, func(_ *kgo.Record, err error) { acks[i] <- err })
	}
	_ = p.client.Flush(ctx) // It fails only if ctx is done, which the loop below reports.
	results := make([]error, len(records))
	for i, ack := range acks {
		if len(ack) > 0 { // An acknowledgment counts even if ctx is done.
			results[i] = <-ack
			continue
		}
		select {
		case results[i] = <-ack:
		case <-ctx.Done():
			results[i] = unacknowledgedError(ctx)
		}
	}
	return results
}

func (p *orderedProducer) close() {
	p.once.Do(func() { p.clientErr = errClosed })
	if p.client != nil {
		p.client.Close()
	}
}
