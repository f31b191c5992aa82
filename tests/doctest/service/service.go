// Package service holds the samples in docs/jobs.md that go beyond a first job.
package service

import (
	"context"
	"log"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/telemetry"
	"github.com/claimonce/claimonce/producer"
	"github.com/claimonce/claimonce/store"
)

// Invoice is a job's body.
type Invoice struct {
	To string `json:"to"`
}

func enqueueInvoice(ctx context.Context, sender store.Sender, queueURL, requestID string) error {
	return producer.Enqueue(ctx, sender, queueURL, producer.Job[Invoice]{
		Key: "invoice-17", Body: Invoice{To: "ann@example.com"},
		Attributes: map[string]string{"Correlation-Id": requestID},
	})
}

func sendInvoice(ctx context.Context, invoice Invoice) error {
	requestID, _, _ := consumer.MessageFromContext(ctx).Attribute("Correlation-Id")
	log.Println("sent to", invoice.To, "for", requestID)
	return nil
}

func config(send func(context.Context, Invoice) error) consumer.Config {
	return consumer.Config{Operation: "send-invoice", Handler: consumer.Job(send), Recovery: dedupe.AtLeastOnce()}
}

func instrument(sender store.Sender, cfg consumer.Config) (store.Sender, consumer.Config) {
	tel, err := telemetry.New(telemetry.Config{System: telemetry.SQS})
	if err != nil {
		log.Fatal(err)
	}
	sender = tel.InstrumentSender(sender) // In the producer, where sender is a store.Sender.
	cfg = tel.InstrumentConsumer(cfg)     // In the worker, before consumer.Run.
	return sender, cfg
}
