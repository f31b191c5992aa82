package doctest_test

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
)

// This file tests the code samples in docs/testing.md and docs/configuration.md.

type Reminder struct{ To string }

func reminderConfig(send func(context.Context, Reminder) error) consumer.Config {
	return consumer.Config{
		Operation: "reminder",
		Source:    sqs.Queue(os.Getenv("QUEUE_URL")),
		Store:     dynamo.Table("claimonce"),
		Handler:   consumer.Job(send),
		Recovery:  dedupe.AtLeastOnce(),
	}
}

func TestDuplicateSendsOneReminder(t *testing.T) {
	t.Parallel()
	sent := 0
	cfg := reminderConfig(func(context.Context, Reminder) error { sent++; return nil })
	m := consumertest.Message("invoice-17", Reminder{To: "ann@example.com"})

	status := consumertest.New(t).Run(cfg, m, m)
	if status != consumertest.Completed || sent != 1 {
		t.Errorf("got %s with %d reminders, want completed with 1", status, sent)
	}
}

func TestFailingReminderIsRetriedAndDeadLettered(t *testing.T) {
	t.Parallel()
	cfg := reminderConfig(func(context.Context, Reminder) error { return errors.New("mailbox is full") })
	cfg.MaxAttempts = 3

	w := consumertest.New(t)
	w.Run(cfg, consumertest.Message("invoice-17", Reminder{To: "ann@example.com"}))
	if got := w.Outcomes[0]; got.Status != consumertest.DeadLettered || got.Runs != 3 {
		t.Errorf("got %+v, want a dead letter after 3 runs", got)
	}
}

func TestReminderIsSentAfterAnyCrash(t *testing.T) {
	t.Parallel()
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		sent := 0
		cfg := reminderConfig(func(context.Context, Reminder) error { sent++; return nil })
		status := w.Run(cfg, consumertest.Message("invoice-17", Reminder{To: "ann@example.com"}))
		if status != consumertest.Completed || sent == 0 {
			t.Errorf("got %s with %d reminders, want completed with at least 1", status, sent)
		}
	})
}

// fakeGateway pays once for each downstream key.
type fakeGateway map[string]int

func (g fakeGateway) Refund(ctx context.Context, downstreamKey string, r struct{ Cents int }) (string, error) {
	if err := ctx.Err(); err != nil { // This lets EveryCrash crash here too.
		return "", err
	}
	g[downstreamKey] = r.Cents
	return "re_" + downstreamKey, nil
}

func TestIdempotentGatewayRefundsOnceAfterAnyCrash(t *testing.T) {
	t.Parallel()
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		gateway := fakeGateway{}
		cfg := consumer.Config{ // Use your program's config.
			Operation: "refund",
			Handler:   consumer.Call(gateway.Refund),
			Recovery:  dedupe.SameKey(24 * time.Hour),
		}
		status := w.Run(cfg, consumertest.Message("refund-17", `{"cents": 4200}`))
		if status != consumertest.Completed || len(gateway) != 1 {
			t.Errorf("got %s with %d refunds, want completed with 1", status, len(gateway))
		}
	})
}

func TestCommonSettingsWorkTogether(t *testing.T) {
	t.Parallel()
	cfg := reminderConfig(func(context.Context, Reminder) error { return nil })

	cfg.Workers = 64                           // maximum number of concurrent handlers
	cfg.MaxAttempts = 10                       // attempts before a message is dead-lettered
	cfg.Backoff = 5 * time.Second              // initial retry delay; doubles with each retry
	cfg.Timeout = 2 * time.Minute              // time limit for each attempt
	cfg.DrainTimeout = 10 * time.Second        // time allowed for running handlers to finish at shutdown
	cfg.Key = consumer.KeyField("/invoice_id") // reads the idempotency key from the body

	m := consumertest.Message("", `{"invoice_id": "invoice-17", "to": "ann@example.com"}`)
	if status := consumertest.New(t).Run(cfg, m); status != consumertest.Completed {
		t.Errorf("got %s, want completed", status)
	}
}
