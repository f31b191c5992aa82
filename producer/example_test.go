package producer_test

import (
	"context"
	"log"
	"os"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/producer"
)

func ExampleEnqueue() {
	sender := sqs.NewSender(sqs.SenderConfig{}) // Create one sender, and share it.
	job := producer.Job[Invoice]{Key: "invoice-17", Body: Invoice{To: "ann@example.com"}}
	if err := producer.Enqueue(context.Background(), sender, os.Getenv("QUEUE_URL"), job); err != nil {
		log.Print(err) // It is safe to call Enqueue again with the same job.
	}
}

func ExampleEnqueue_kafka() {
	ctx := context.Background()
	sender := kafka.NewSender(kafka.SenderConfig{Brokers: []string{"localhost:9092"}})
	defer func() { _ = sender.Close(ctx) }()
	jobs := []producer.Job[Invoice]{ // These two run in order, because they have the same group.
		{Key: "invoice-17", Group: "ann", Body: Invoice{To: "ann@example.com", Number: 17}},
		{Key: "invoice-18", Group: "ann", Body: Invoice{To: "ann@example.com", Number: 18}},
	}
	if err := producer.Enqueue(ctx, sender, "invoices", jobs...); err != nil {
		log.Print(err)
	}
}
