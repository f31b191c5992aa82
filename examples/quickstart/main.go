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
	return dedupe.Step(ctx, op, "refund", func(ctx context.Context, key string) (string, error) {
		return pay(ctx, key, r) // Call your provider. Every retry has the same key.
	})
}

func run(ctx context.Context) error {
	return consumer.Run(ctx, consumer.Config{
		Operation: "refund",
		Source:    sqs.Queue(os.Getenv("QUEUE_URL")),
		Store:     dynamo.Table("claimonce"),
		Handler:   consumer.JSON(refund),
		Recovery:  dedupe.SameKey(24 * time.Hour), // How long the provider remembers a key.
		Logger:    slog.Default(),
		Observe:   logDelivery, // optional
	})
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
