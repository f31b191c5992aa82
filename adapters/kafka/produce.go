package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// A syncProducer writes single records, with a timeout.
type syncProducer struct {
	client          *kgo.Client
	unbatchedClient *kgo.Client // resends the records of a rejected batch, one at a time for each topic
	topicLocks      sync.Map    // a lock channel for each topic
}

// newProducer makes no call. more are options for the client that writes records alone.
func newProducer(opts []kgo.Opt, more ...kgo.Opt) (*syncProducer, error) {
	// The client reports a missing topic after five lookups.
	// Its default of 5 s between them would outlast produceTimeout.
	opts = append([]kgo.Opt{kgo.MetadataMinAge(2 * time.Second)}, opts...)
	client, err := kgo.NewClient(opts...)
	if err != nil {
		return nil, err
	}
	alone, err := kgo.NewClient(append(slices.Clone(opts), more...)...)
	if err != nil {
		client.Close()
		return nil, err
	}
	return &syncProducer{client: client, unbatchedClient: alone}, nil
}

func (p *syncProducer) close() {
	p.client.Close()
	p.unbatchedClient.Close()
}

// produceTimeout limits every produce, because the client would wait for a silent broker forever.
const produceTimeout = 20 * time.Second

// maxProduceTries limits the tries of a record that fails because of another record.
const maxProduceTries = 5

// diagnoseTimeout is the part of produceTimeout reserved for finding out why the brokers are silent.
const diagnoseTimeout = 5 * time.Second

// produce returns when the brokers have stored the record durably.
func (p *syncProducer) produce(ctx context.Context, r *kgo.Record) error {
	inTime, cancel := context.WithTimeout(ctx, produceTimeout-diagnoseTimeout)
	defer cancel()
	err := p.retryRejectedRecordAlone(inTime, r)
	if inTime.Err() == nil || ctx.Err() != nil || err == nil {
		return err
	}
	ask, cancel := context.WithTimeout(ctx, diagnoseTimeout)
	defer cancel()
	// The ping reveals causes that the client keeps to itself, such as a wrong password.
	if why := p.client.Ping(ask); why != nil {
		return withContextError(inTime, why)
	}
	return err
}

// retryRejectedRecordAlone sends a rejected record alone, to learn whether it was at fault.
// When one record fails, the client fails all that wait for the same partition.
func (p *syncProducer) retryRejectedRecordAlone(ctx context.Context, r *kgo.Record) error {
	err := produceWithRetry(ctx, p.client, r)
	if ctx.Err() != nil || !isRecordError(err) {
		return err
	}
	turn, _ := p.topicLocks.LoadOrStore(r.Topic, make(chan struct{}, 1))
	select {
	case turn.(chan struct{}) <- struct{}{}: //nolint:forcetypeassert // nothing else is stored
		defer func() { <-turn.(chan struct{}) }() //nolint:forcetypeassert // as above
		return produceWithRetry(ctx, p.unbatchedClient, r)
	case <-ctx.Done():
		return err
	}
}

// produceWithRetry produces a record, and retries if it failed because another record's context ended.
func produceWithRetry(ctx context.Context, client *kgo.Client, r *kgo.Record) error {
	var err error
	for range maxProduceTries {
		err = produceOnce(ctx, client, r)
		switch {
		case ctx.Err() != nil:
			return err
		case errors.Is(err, kerr.UnknownTopicID): // the topic was recreated, which the client never notices
			purgeTopicMetadata(ctx, client, r.Topic)
		case !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded):
			return err
		}
	}
	return err
}

// purgeTopicMetadata drops a client's cached metadata for a topic.
func purgeTopicMetadata(ctx context.Context, client *kgo.Client, topic string) {
	over := make(chan struct{})
	go func() { // this blocks during a metadata request
		client.PurgeTopicsFromProducing(topic)
		close(over)
	}()
	select {
	case <-over:
	case <-ctx.Done():
	}
}

// isRecordError reports whether the broker rejected a batch because of some record in it.
func isRecordError(err error) bool {
	return isTooLarge(err) || errors.Is(err, kerr.InvalidRecord) || errors.Is(err, kerr.InvalidTimestamp)
}

func isTooLarge(err error) bool {
	return errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge)
}

func produceOnce(ctx context.Context, client *kgo.Client, r *kgo.Record) error {
	over := make(chan error, 1)
	again := *r // the client writes into it, also after we have given up
	client.Produce(ctx, &again, func(_ *kgo.Record, err error) { over <- err })
	select {
	case err := <-over:
		return err
	case <-ctx.Done():
		return fmt.Errorf("the broker has not responded: %w", ctx.Err())
	}
}
