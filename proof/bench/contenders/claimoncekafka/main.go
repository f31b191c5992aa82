// Command claimoncekafka is this module over Kafka, with records in memory: what the runtime and its order cost.
package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/proof/bench/task"
	"github.com/claimonce/claimonce/store/memory"
)

func main() { task.Main(run) }

func run(ctx context.Context, t task.Task, meter *task.Meter) error {
	orders := map[string]kafka.Order{
		task.OrderByKey: kafka.OrderKey, task.OrderByPartition: kafka.OrderPartition, task.NoOrder: kafka.OrderNone,
	}
	order, ok := orders[t.Variant]
	if !ok {
		return fmt.Errorf("the variant %q is none", t.Variant)
	}
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	topic := kafka.Topic(t.Topic, kafka.Config{
		Brokers: t.Brokers, Group: t.Topic,
		DeadLetter: t.DeadLetter, Order: order, Logger: logger,
	})
	handler := consumer.JSON(func(_ context.Context, _ *dedupe.Operation, r task.Refund) (task.Receipt, error) {
		return meter.Handle(r)
	})
	c, err := consumer.New(consumer.Config{
		Operation: "refund", Source: topic, Store: memory.New(), Handler: handler,
		Recovery: dedupe.AtLeastOnce(), Workers: t.Workers, Logger: logger,
	})
	if err != nil {
		return err
	}
	meter.Begin()
	return c.Run(ctx)
}
