// Command quickstart sends welcome emails. README.md shows how to run it, and how to crash it.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Email is the body of a message.
type Email struct {
	To string `json:"to"`
}

func config(send func(context.Context, Email) error) consumer.Config {
	return consumer.Config{
		Operation: "welcome-mail",
		Source:    sqs.Queue(os.Getenv("QUEUE_URL")),
		Store:     dynamo.Table("claimonce"),
		Handler:   consumer.Job(send),
		Recovery:  dedupe.AtLeastOnce(), // If a worker dies mid-job, the job runs again.
		Observe:   logDuplicate,
	}
}

// logDuplicate is optional. Duplicates are normal, so the worker skips them silently.
func logDuplicate(_ context.Context, e consumer.Event) {
	if e.Skipped {
		log.Printf("skipped a duplicate of %s", e.Key.ID)
	}
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // Graceful shutdown takes up to 20 seconds. A second Ctrl-C exits immediately.
	if err := consumer.Run(ctx, config(sendMail)); err != nil {
		log.Fatal(err)
	}
}
