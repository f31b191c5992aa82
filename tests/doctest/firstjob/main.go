// Command firstjob is the example worker from docs/jobs.md.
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

// Invoice is a message's JSON body.
type Invoice struct {
	To string `json:"to"`
}

func sendInvoice(_ context.Context, invoice Invoice) error {
	log.Println("sent to", invoice.To) // Your work goes here.
	return nil
}

func config(send func(context.Context, Invoice) error) consumer.Config {
	return consumer.Config{
		Operation: "send-invoice", // Keys are stored under this name, so never change it.
		Source:    sqs.Queue(os.Getenv("QUEUE_URL")),
		Store:     dynamo.Table("claimonce"),
		Handler:   consumer.Job(send),
		Recovery:  dedupe.AtLeastOnce(), // After a crash, run the job again.
	}
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second Ctrl-C exits immediately.
	if err := consumer.Run(ctx, config(sendInvoice)); err != nil {
		log.Fatal(err)
	}
}
