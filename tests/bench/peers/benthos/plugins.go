package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/redpanda-data/benthos/v4/public/service"

	"github.com/claimonce/claimonce/tests/bench/byhand"
	"github.com/claimonce/claimonce/tests/bench/task"
)

// These plugins let Benthos do the same work as claimonce in the benchmarks: read SQS, deduplicate in DynamoDB, and
// run the refund handler.

// An sqsInput receives ten messages at a time and deletes them in batches, as Benthos's own SQS input does.
type sqsInput struct {
	queue *byhand.BatchingQueue
	got   []types.Message
}

func (*sqsInput) Connect(context.Context) error { return nil }

// Read needs no locking because Benthos calls it from a single goroutine.
func (i *sqsInput) Read(ctx context.Context) (*service.Message, service.AckFunc, error) {
	for len(i.got) == 0 {
		var err error
		i.got, err = i.queue.Receive(ctx)
		if err != nil {
			return nil, nil, err
		}
	}
	m := i.got[0]
	i.got = i.got[1:]
	out := service.NewMessage([]byte(*m.Body))
	out.MetaSet(task.KeyAttribute, byhand.IdempotencyKey(m))
	return out, func(_ context.Context, err error) error {
		if err == nil {
			i.queue.Delete(m)
		}
		return nil
	}, nil
}

func (i *sqsInput) Close(context.Context) error {
	i.queue.Close()
	return nil
}

// dynamoDedupeCache is a Benthos cache that implements Add as a conditional put. The dedupe processor calls no other
// method, so recording success is left to the handler.
type dynamoDedupeCache struct {
	table     byhand.ClaimTable
	completes bool
	owners    sync.Map // owner token of each key that is claimed but not yet completed
}

func (c *dynamoDedupeCache) Add(ctx context.Context, key string, value []byte, _ *time.Duration) error {
	if !c.completes {
		first, err := c.table.PutIfAbsent(ctx, key)
		if err == nil && !first {
			err = service.ErrKeyAlreadyExists
		}
		return err
	}
	claim, err := c.table.Claim(ctx, key, value)
	if err != nil {
		return err
	}
	if claim.Done {
		return service.ErrKeyAlreadyExists
	}
	if claim.Owner == "" {
		return byhand.ErrInProgress
	}
	c.owners.Store(key, claim.Owner)
	return nil
}

func (*dynamoDedupeCache) Get(context.Context, string) ([]byte, error) {
	return nil, service.ErrKeyNotFound
}

func (*dynamoDedupeCache) Set(context.Context, string, []byte, *time.Duration) error {
	return errors.New("unexpected call to Set, which the dedupe processor does not use")
}

func (*dynamoDedupeCache) Delete(context.Context, string) error { return nil }

func (*dynamoDedupeCache) Close(context.Context) error { return nil }

// complete stores the result for a key claimed by Add.
func (c *dynamoDedupeCache) complete(ctx context.Context, key string, result any) error {
	owner, _ := c.owners.LoadAndDelete(key)
	name, ok := owner.(string)
	if !ok {
		return fmt.Errorf("key %s was not claimed by this process", key)
	}
	return c.table.Complete(ctx, key, name, result)
}

// A handlerProcessor runs the refund handler as the last stage of the pipeline.
type handlerProcessor struct {
	meter *task.RunMeter
	table *dynamoDedupeCache
}

func (h *handlerProcessor) Process(ctx context.Context, m *service.Message) (service.MessageBatch, error) {
	if h.table.completes && m.GetError() != nil { // The key was not claimed, so let the output reject the message.
		return service.MessageBatch{m}, nil
	}
	body, err := m.AsBytes()
	if err != nil {
		return nil, fmt.Errorf("reading the message body: %w", err)
	}
	receipt, err := h.meter.HandleBody(body)
	if err != nil {
		return nil, err
	}
	if h.table.completes {
		key, _ := m.MetaGet(task.KeyAttribute)
		if err := h.table.complete(ctx, key, receipt); err != nil {
			return nil, err
		}
	}
	return service.MessageBatch{m}, nil
}

func (*handlerProcessor) Close(context.Context) error { return nil }
