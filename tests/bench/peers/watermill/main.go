// Command watermill runs Watermill's router and Deduplicator with a DynamoDB repository. It implements its own SQS
// subscriber because Watermill's is not available from the module proxy that this project uses.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/ThreeDotsLabs/watermill"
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
	cfg := t.AWSConfig()
	repo := &byhand.WatermillKeyRepository{
		Table: byhand.OpenTable(cfg, t.Table), Completes: t.Variant == task.HandWrittenCompletion,
	}
	deduplicator := &middleware.Deduplicator{
		KeyFactory: middleware.NewMessageHasherFromMetadataField(task.KeyAttribute),
		Timeout:    time.Minute, // the documented default
	}
	if t.Variant != task.KeysInMemory { // By default, Watermill uses an in-memory repository.
		deduplicator.Repository = repo
	}
	router.AddMiddleware(deduplicator.Middleware)
	router.AddConsumerHandler("refund", t.QueueURL, newSubscriber(cfg, t.Workers), func(m *message.Message) error {
		receipt, err := meter.HandleBody(m.Payload)
		if err != nil || !repo.Completes {
			return err
		}
		return repo.Complete(context.WithoutCancel(m.Context()), m.Metadata[task.KeyAttribute], receipt)
	})
	meter.StartMeasuring()
	go func() {
		<-ctx.Done()
		if err := router.Close(); err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
	}()
	if err := router.Run(context.WithoutCancel(ctx)); err != nil {
		return fmt.Errorf("running the router: %w", err)
	}
	return nil
}
