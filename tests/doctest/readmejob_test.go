package doctest_test

import (
	"context"
	"os"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/producer"
	"github.com/claimonce/claimonce/store/dynamo"
)

// This file checks that the job shown in the README compiles.

func _(ctx context.Context) error {
	type Invoice struct{ To string }
	sender := sqs.NewSender(sqs.SenderConfig{})
	job := producer.Job[Invoice]{Key: "invoice-17", Body: Invoice{To: "ann@example.com"}}
	err := producer.Enqueue(ctx, sender, os.Getenv("QUEUE_URL"), job)
	return err
}

func _[Invoice any](ctx context.Context, sendInvoice func(context.Context, Invoice) error) error {
	err := consumer.Run(ctx, consumer.Config{
		Operation: "send-invoice",
		Source:    sqs.Queue(os.Getenv("QUEUE_URL")),
		Store:     dynamo.Table("claimonce"),
		Handler:   consumer.Job(sendInvoice), // func(ctx, Invoice) error
		Recovery:  dedupe.AtLeastOnce(),      // After a crash, run the job again.
	})
	return err
}
