package consumer_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store/memstore"
)

// This file contains helpers shared by the short examples.

// printingConfig returns a Config whose handler prints each message's key and tenant.
func printingConfig() consumer.Config {
	return consumer.Config{
		Operation: "print",
		Recovery:  dedupe.AtLeastOnce(),
		Handler: consumer.Job(func(ctx context.Context, _ struct{}) error {
			key := consumer.KeyFromContext(ctx)
			fmt.Printf("handling key %q for tenant %q\n", key.ID, key.Tenant)
			return nil
		}),
	}
}

// newMailer returns a consumer that sends welcome emails. observe may be nil.
func newMailer(q *memqueue.Queue, observe func(context.Context, consumer.Event)) *consumer.Consumer {
	c, err := consumer.New(consumer.Config{
		Operation: "welcome-mail",
		Source:    q.Source(),
		Store:     memstore.New(),
		Recovery:  dedupe.AtLeastOnce(),
		Handler: consumer.Job(func(_ context.Context, mail struct{ To string }) error {
			fmt.Println("mail to", mail.To)
			return nil
		}),
		Logger:  slog.New(slog.DiscardHandler),
		Observe: observe,
	})
	if err != nil {
		log.Fatal(err)
	}
	return c
}

func withKey(key, body string) memqueue.Message { return withAttributes(body, "Idempotency-Key", key) }

// withAttributes returns a message with the given body and attributes, passed as alternating names and values.
func withAttributes(body string, pairs ...string) memqueue.Message {
	m := memqueue.Message{Body: []byte(body), Attributes: map[string]string{}}
	for i := 0; i < len(pairs); i += 2 {
		m.Attributes[pairs[i]] = pairs[i+1]
	}
	return m
}

// deliver processes the messages one at a time with an in-memory queue and store, and prints how each was settled.
func deliver(cfg consumer.Config, messages ...memqueue.Message) *consumer.Consumer {
	q := memqueue.New(memqueue.Config{})
	cfg.Source = q.Source()
	cfg.Store = memstore.New()
	cfg.Logger = slog.New(slog.DiscardHandler)
	c, err := consumer.New(cfg)
	if err != nil {
		log.Fatal(err)
	}
	for _, m := range messages {
		q.Send(m)
		received, err := cfg.Source.Receive(context.Background(), 1)
		if err != nil {
			log.Fatal(err)
		}
		batch, err := c.HandleBatch(context.Background(), received)
		if err != nil {
			log.Fatal(err)
		}
		switch e := batch.Events[0]; {
		case e.Disposition == queue.DeadLettered:
			fmt.Println("dead letter:", e.Reason)
		case e.Skipped:
			fmt.Println(e.Disposition, "as a duplicate")
		default:
			fmt.Println(e.Disposition)
		}
	}
	return c
}
