// Command events ships the order in each EventBridge event and skips duplicate events.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Order is the event's detail.
type Order struct {
	ID      string `json:"order_id"`
	Address string `json:"address"`
}

func ship(_ context.Context, o Order) error {
	if o.Address == "" {
		return dedupe.Permanent(errors.New("the order has no address"))
	}
	fmt.Println("shipped", o.ID)
	return nil
}

func config(queueURL string) consumer.Config {
	return consumer.Config{
		Operation: "ship",
		Source:    sqs.Queue(queueURL, sqs.EventBridge), // The handler gets the event's detail.
		Key:       consumer.KeyField("/order_id"),
		Store:     dynamo.Table("claimonce"),
		Handler:   consumer.Job(ship),
		Recovery:  dedupe.AtLeastOnce(),
	}
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second Ctrl-C exits immediately.
	if err := consumer.Run(ctx, config(os.Getenv("QUEUE_URL"))); err != nil {
		log.Fatal(err)
	}
}
