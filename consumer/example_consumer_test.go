package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memstore"
)

// Use New when you need access to the Consumer. This example checks the configuration before running it.
func ExampleNew() {
	mails := memqueue.New(memqueue.Config{})
	mails.Send(memqueue.Message{
		Attributes: map[string]string{"Idempotency-Key": "user-1"},
		Body:       []byte(`{"to": "ann@example.com"}`),
	})
	ctx, stop := context.WithCancel(context.Background()) // In production, use signal.NotifyContext.
	defer stop()

	worker, err := consumer.New(consumer.Config{
		Operation: "welcome-mail",
		Source:    mails.Source(),
		Store:     memstore.New(),
		Recovery:  dedupe.AtLeastOnce(),
		Handler: consumer.Job(func(_ context.Context, mail struct{ To string }) error {
			fmt.Println("mail to", mail.To)
			return nil
		}),
		Logger:  slog.New(slog.DiscardHandler),
		Observe: func(context.Context, consumer.Event) { stop() },
	})
	if err != nil {
		log.Print(err)
		return
	}
	fmt.Println("check:", worker.Check(ctx))
	fmt.Println("run:", worker.Run(ctx))
	// Output:
	// check: <nil>
	// mail to ann@example.com
	// run: <nil>
}

// A paused worker receives no messages, which is useful while your provider is down for maintenance.
func ExampleConsumer_Pause() {
	mails := memqueue.New(memqueue.Config{})
	mails.Send(withKey("user-1", `{"to": "ann@example.com"}`))
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	worker := newMailer(mails, func(context.Context, consumer.Event) { stop() })

	worker.Pause()
	ended := make(chan error)
	go func() { ended <- worker.Run(ctx) }()
	fmt.Println("paused:", !worker.Health().PausedSince.IsZero())

	worker.Resume()
	fmt.Println("run:", <-ended)
	// Output:
	// paused: true
	// mail to ann@example.com
	// run: <nil>
}

// A worker is ready only while it is receiving messages. It stays live unless it is stuck and needs a restart.
func ExampleConsumer_Health() {
	mails := memqueue.New(memqueue.Config{})
	mails.Send(withKey("user-1", `{"to": "ann@example.com"}`))
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var worker *consumer.Consumer
	show := func(when string) {
		h := worker.Health()
		fmt.Printf("%s: ready %v, live %v\n", when, h.Ready(), h.Live())
	}
	worker = newMailer(mails, func(context.Context, consumer.Event) {
		show("running")
		stop()
	})

	if err := worker.Run(ctx); err != nil {
		log.Print(err)
	}
	show("stopped")
	// Output:
	// mail to ann@example.com
	// running: ready true, live true
	// stopped: ready false, live true
}

// Use the worker's dedupe client to find out whether an operation has completed.
func ExampleConsumer_Dedupe() {
	refund := func(context.Context, string, struct{}) (id string, err error) { return "re_1", nil }
	cfg := consumer.Config{Operation: "refund", Handler: consumer.Call(refund), Recovery: dedupe.AtMostOnce()}
	worker := deliver(cfg, withKey("order-17", `{}`))

	key := dedupe.Key{Operation: "refund", ID: "order-17"}
	status, err := dedupe.StatusOf[string](context.Background(), worker.Dedupe(), key)
	fmt.Println(status.State, status.Value, err)
	// Output:
	// acked
	// completed re_1 <nil>
}

// HandleBatch does not run the reconciler, so call Reconcile on a schedule to count the records that need attention.
func ExampleConsumer_Reconcile() {
	refund := func(context.Context, string, struct{}) (id string, err error) { return "", errors.New("timeout") }
	cfg := consumer.Config{Operation: "refund", Handler: consumer.Call(refund), Recovery: dedupe.AtMostOnce()}
	cfg.Reconciler.ScanInterval = time.Second // An in-memory table is cheap to scan in full on every pass.
	worker := deliver(cfg, withKey("order-17", `{}`))

	if err := worker.Reconcile(context.Background()); err != nil {
		log.Fatal(err)
	}
	if backlog := worker.Health().Backlog; backlog.Fresh() {
		fmt.Println("waiting for an operator:", backlog.NeedsOperator)
	}
	// Output:
	// nacked
	// waiting for an operator: 1
}
