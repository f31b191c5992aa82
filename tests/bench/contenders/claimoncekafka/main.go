// Command claimoncekafka is the consumer that represents this library in the Kafka benchmarks. It keeps its idempotency
// records in DynamoDB if the benchmark's task specifies a table, and in memory otherwise.
package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/memstore"
	"github.com/claimonce/claimonce/tests/bench/task"
)

func main() { task.Main(run) }

func run(ctx context.Context, t task.Task, meter *task.RunMeter) error {
	orders := map[string]kafka.Order{
		task.OrderByKey: kafka.OrderKey, task.OrderByPartition: kafka.OrderPartition, task.NoOrder: kafka.OrderNone,
		task.Tenants: kafka.OrderNone,
	}
	order, ok := orders[t.Variant]
	if !ok {
		return fmt.Errorf("unknown variant %q", t.Variant)
	}
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	topic := kafka.Topic(t.Topic, kafka.Config{
		Brokers: t.Brokers, Group: t.Topic,
		DeadLetter: t.DeadLetter, Order: order, Logger: logger,
	})
	handler := consumer.JSON(func(_ context.Context, _ *dedupe.Operation, r task.Refund) (task.Receipt, error) {
		return meter.Handle(r)
	})
	records, err := openStore(t)
	if err != nil {
		return err
	}
	cfg := consumer.Config{
		Operation: "refund", Source: topic, Store: records, Handler: handler,
		Recovery: dedupe.AtLeastOnce(), Workers: t.Workers, Logger: logger,
	}
	if t.Variant == task.Tenants {
		cfg.Tenant = consumer.TenantAttribute(task.TenantAttribute)
	}
	c, err := consumer.New(cfg)
	if err != nil {
		return err
	}
	meter.StartMeasuring()
	return c.Run(ctx)
}

func openStore(t task.Task) (store.Store, error) {
	switch {
	case t.Table != "":
		return dynamo.New(dynamodb.NewFromConfig(t.AWSConfig()), t.Table, dynamo.Config{})
	case t.Variant == task.Tenants:
		return discardStore{memstore.New()}, nil
	}
	return memstore.New(), nil
}

// discardStore accepts and discards every write, so that store overhead does not mask the cost of scheduling.
type discardStore struct{ *memstore.Store }

// CompareAndSwap implements [store.Store].
func (discardStore) CompareAndSwap(
	_ context.Context, _ store.Key, _ store.Precondition, next store.Record,
) (store.Record, error) {
	return next, nil
}
