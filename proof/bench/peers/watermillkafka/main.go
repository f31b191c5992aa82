// Command watermillkafka is Watermill's router on its subscriber for Kafka, with its Deduplicator in memory.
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

	"github.com/claimonce/claimonce/proof/bench/task"
)

func main() { task.Main(run) }

func run(ctx context.Context, t task.Task, meter *task.Meter) error {
	router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
	if err != nil {
		return fmt.Errorf("the router: %w", err)
	}
	settings := kafka.DefaultSaramaSubscriberConfig()
	settings.Consumer.Offsets.Initial = sarama.OffsetOldest
	sub, err := kafka.NewSubscriber(kafka.SubscriberConfig{
		Brokers: t.Brokers, Unmarshaler: kafka.DefaultMarshaler{},
		OverwriteSaramaConfig: settings, ConsumerGroup: t.Topic,
	}, watermill.NopLogger{})
	if err != nil {
		return fmt.Errorf("the subscriber: %w", err)
	}
	seen, err := middleware.NewMapExpiringKeyRepository(time.Hour)
	if err != nil {
		return fmt.Errorf("the repository: %w", err)
	}
	router.AddMiddleware((&middleware.Deduplicator{
		KeyFactory: middleware.NewMessageHasherFromMetadataField(task.KeyAttribute),
		Repository: seen, Timeout: time.Second,
	}).Middleware)
	router.AddConsumerHandler("refund", t.Topic, sub, func(m *message.Message) error {
		_, err := meter.HandleBody(m.Payload)
		return err
	})
	meter.Begin()
	go func() {
		<-ctx.Done()
		if err := router.Close(); err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
	}()
	if err := router.Run(context.WithoutCancel(ctx)); err != nil {
		return fmt.Errorf("the router: %w", err)
	}
	return nil
}
