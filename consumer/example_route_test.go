package consumer_test

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memstore"
)

// A refund and an email have the same key and body. Both run, because each route has its own records.
func ExampleRoute() {
	type Order struct{ ID string }

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	refund := func(_ context.Context, _ string, o Order) (id string, err error) {
		fmt.Println("refund for order", o.ID)
		return "re_1", nil
	}
	send := func(_ context.Context, o Order) error {
		fmt.Println("mail about order", o.ID)
		stop()
		return nil
	}

	jobs := memqueue.New(memqueue.Config{})
	for _, operation := range []string{"refund", "refund", "mail"} {
		jobs.Send(memqueue.Message{
			Attributes: map[string]string{"Operation-Name": operation, "Idempotency-Key": "order-17"},
			Body:       []byte(`{"id":"17"}`),
			Group:      "order-17",
		})
	}

	err := consumer.Run(ctx, consumer.Config{
		Source: jobs.Source(),  // On AWS: sqs.Queue(url)
		Store:  memstore.New(), // On AWS: dynamo.Table(name)
		Routes: []consumer.Route{
			{Operation: "refund", Handler: consumer.Call(refund), Recovery: dedupe.SameKey(24 * time.Hour)},
			{Operation: "mail", Handler: consumer.Job(send), Recovery: dedupe.AtLeastOnce(), Timeout: time.Minute},
		},
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		fmt.Println(err)
	}
	// Output:
	// refund for order 17
	// mail about order 17
}
