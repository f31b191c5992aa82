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

// A producer writes single records, with a timeout.
type producer struct {
	client *kgo.Client
	alone  *kgo.Client // resends the records of a refused batch, one at a time for each topic
	turns  sync.Map    // a lock channel for each topic
}

// newProducer makes no call. more are options for the client that writes records alone.
func newProducer(opts []kgo.Opt, more ...kgo.Opt) (*producer, error) {
	// The client reports a missing topic after five lookups. Its default of 5 s between them would outlast produceTime.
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
	return &producer{client: client, alone: alone}, nil
}

func (p *producer) close() {
	p.client.Close()
	p.alone.Close()
}

// produceTime limits every produce, because the client would wait for a silent broker for ever.
const produceTime = 20 * time.Second

// produceTries limits the tries of a record that fails because of another record.
const produceTries = 5

// askTime is the part of produceTime reserved for finding out why the brokers are silent.
const askTime = 5 * time.Second

// produce returns when the brokers have stored the record durably.
func (p *producer) produce(ctx context.Context, r *kgo.Record) error {
	inTime, cancel := context.WithTimeout(ctx, produceTime-askTime)
	defer cancel()
	err := p.produceAgain(inTime, r)
	if inTime.Err() == nil || ctx.Err() != nil || err == nil {
		return err
	}
	ask, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	// The ping reveals causes that the client keeps to itself, such as a wrong password.
	if why := p.client.Ping(ask); why != nil {
		return withContextError(inTime, why)
	}
	return err
}

// produceAgain sends a refused record alone, to learn whether it was at fault.
// When one record fails, the client fails all that wait for the same partition.
func (p *producer) produceAgain(ctx context.Context, r *kgo.Record) error {
	err := produceBy(ctx, p.client, r)
	if ctx.Err() != nil || !isOfRecord(err) {
		return err
	}
	turn, _ := p.turns.LoadOrStore(r.Topic, make(chan struct{}, 1))
	select {
	case turn.(chan struct{}) <- struct{}{}: //nolint:forcetypeassert // nothing else is stored
		defer func() { <-turn.(chan struct{}) }() //nolint:forcetypeassert // as above
		return produceBy(ctx, p.alone, r)
	case <-ctx.Done():
		return err
	}
}

// produceBy produces a record, and retries if it failed because another record's context ended.
func produceBy(ctx context.Context, client *kgo.Client, r *kgo.Record) error {
	var err error
	for range produceTries {
		err = produceOnce(ctx, client, r)
		switch {
		case ctx.Err() != nil:
			return err
		case errors.Is(err, kerr.UnknownTopicID): // the topic was recreated, which the client never notices
			purgeTopic(ctx, client, r.Topic)
		case !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded):
			return err
		}
	}
	return err
}

// purgeTopic drops a client's cached metadata for a topic.
func purgeTopic(ctx context.Context, client *kgo.Client, topic string) {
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

// isOfRecord reports whether the broker refused a batch because of some record in it.
func isOfRecord(err error) bool {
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
		return fmt.Errorf("the broker has not answered: %w", ctx.Err())
	}
}
