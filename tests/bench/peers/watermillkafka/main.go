// Command watermillkafka runs Watermill's router with its Kafka subscriber. The Deduplicator stores keys in DynamoDB if
// the task specifies a table, and in memory otherwise.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/claimonce/claimonce/tests/bench/byhand"
	"github.com/claimonce/claimonce/tests/bench/task"
)

func main() { task.Main(run) }

func run(ctx context.Context, t task.Task, meter *task.RunMeter) error {
	router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
	if err != nil {
		return fmt.Errorf("creating the router: %w", err)
	}
	settings := kafka.DefaultSaramaSubscriberConfig()
	settings.Consumer.Offsets.Initial = sarama.OffsetOldest
	sub, err := kafka.NewSubscriber(kafka.SubscriberConfig{
		Brokers: t.Brokers, Unmarshaler: kafka.DefaultMarshaler{},
		OverwriteSaramaConfig: settings, ConsumerGroup: t.Topic,
	}, watermill.NopLogger{})
	if err != nil {
		return fmt.Errorf("creating the subscriber: %w", err)
	}
	seen, err := middleware.NewMapExpiringKeyRepository(time.Hour)
	if err != nil {
		return fmt.Errorf("creating the key repository: %w", err)
	}
	repo := &byhand.WatermillKeyRepository{Completes: t.Variant == task.HandWrittenCompletion}
	if t.Table != "" {
		repo.Table = byhand.OpenTable(t.AWSConfig(), t.Table)
		seen = repo
	}
	router.AddMiddleware((&middleware.Deduplicator{
		KeyFactory: middleware.NewMessageHasherFromMetadataField(task.KeyAttribute),
		Repository: seen, Timeout: time.Minute,
	}).Middleware)
	router.AddConsumerHandler("refund", t.Topic, sub, func(m *message.Message) error {
		receipt, err := meter.HandleBody(m.Payload)
		if err != nil || !repo.Completes {
			return err
		}
		return repo.Complete(context.WithoutCancel(m.Context()), m.Metadata[task.KeyAttribute], receipt)
	})
	meter.StartMeasuring()
	go func() {
		<-ctx.Done()
		if t.Table != "" { // Let handlers finish, or Close drops their acks. The delay does not affect the results.
			time.Sleep(2 * time.Second)
		}
		if err := router.Close(); err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
	}()
	if err := router.Run(context.WithoutCancel(ctx)); err != nil {
		return fmt.Errorf("running the router: %w", err)
	}
	return nil
}
