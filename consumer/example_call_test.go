package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store/memstore"
)

// The bank pays, but its response is lost. The retry has the same downstream key, so the bank does not pay again.
func ExampleCall() {
	type Refund struct{ Cents int }

	paid := map[string]string{} // the bank's refunds, by downstream key
	refund := func(ctx context.Context, downstreamKey string, r Refund) (id string, err error) {
		if id, ok := paid[downstreamKey]; ok {
			fmt.Println("the bank knows the key, and returns", id)
			return id, nil
		}
		paid[downstreamKey] = "re_1"
		fmt.Println("the bank pays", r.Cents, "cents for", consumer.KeyFromContext(ctx).ID)
		return "", errors.New("timeout")
	}

	refunds := memqueue.New(memqueue.Config{})
	refunds.Send(memqueue.Message{
		Attributes: map[string]string{"Idempotency-Key": "order-17"},
		Body:       []byte(`{"cents":4200}`),
	})

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	err := consumer.Run(ctx, consumer.Config{
		Operation: "refund",
		Source:    refunds.Source(), // On AWS: sqs.Queue(url)
		Store:     memstore.New(),   // On AWS: dynamo.Table(name)
		Handler:   consumer.Call(refund),
		Recovery:  dedupe.SameKey(24 * time.Hour), // How long the bank remembers a key.

		Logger: slog.New(slog.DiscardHandler),
		Observe: func(_ context.Context, e consumer.Event) {
			if e.Disposition == queue.Acked {
				stop()
			}
		},
	})
	if err != nil {
		fmt.Println(err)
	}
	// Output:
	// the bank pays 4200 cents for order-17
	// the bank knows the key, and returns re_1
}
