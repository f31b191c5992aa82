// Command quickstart is the worker of the README's quick start. Copy this folder to start a worker of your own.
package main

import (
	"context"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Refund is the body of a message.
type Refund struct {
	Charge string `json:"charge"`
	Cents  int64  `json:"cents"`
}

func refund(ctx context.Context, op *dedupe.Operation, r Refund) (string, error) {
	step, err := op.Begin(ctx, "pay-back")
	if err != nil {
		return "", err
	}
	return pay(ctx, step.Key(), r) // Call your provider. Every retry has the same key.
}

func run(ctx context.Context) error {
	source := sqs.Queue(os.Getenv("QUEUE_URL"))
	store := dynamo.Table("claimonce")
	worker, err := consumer.New("refund", source, store, consumer.JSON(refund), consumer.Config{
		OnAbandoned:      dedupe.Rerun,   // If a worker dies, run the refund again,
		DownstreamMemory: 24 * time.Hour, // but only while the provider remembers the key.
		Logger:           slog.Default(),
		Observe:          logDelivery, // optional
	})
	if err != nil {
		return err
	}
	return worker.Run(ctx)
}

func logDelivery(_ context.Context, e consumer.Event) {
	log.Printf("%s: %s, duplicate=%t", e.Key.ID, e.Disposition, e.Replayed)
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A clean stop takes up to 20 s. A second Ctrl-C ends the process at once.
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}
