package consumer_test

import (
	"context"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memstore"
)

type refundRequest struct {
	Charge string `json:"charge"`
	Amount int    `json:"amount"`
}

type refundReceipt struct {
	ID string `json:"refund_id"`
}

// A refund request is sent twice but paid only once, because the second message is skipped. To run this worker on AWS,
// replace the in-memory queue and store with sqs.Queue and dynamo.Table.
func Example() {
	queue := memqueue.New(memqueue.Config{})
	request := memqueue.Message{
		Attributes: map[string]string{"Idempotency-Key": "7d1f00c0-ffee-4bad-8bad-c0ffee0ddba1"},
		Body:       []byte(`{"charge":"ch_42","amount":4200}`),
	}
	queue.Send(request, request)

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	pay := func(ctx context.Context, op *dedupe.Operation, r refundRequest) (refundReceipt, error) {
		id, err := dedupe.Step(ctx, op, "refund", func(_ context.Context, downstreamKey string) (string, error) {
			fmt.Printf("refunding %d for %s, with a key of %d characters\n", r.Amount, r.Charge, len(downstreamKey))
			return "re_1", nil
		})
		return refundReceipt{ID: id}, err
	}
	left := 2
	err := consumer.Run(ctx, consumer.Config{
		Operation: "refund",
		Source:    queue.Source(),
		Store:     memstore.New(),
		Handler:   consumer.JSON(pay),
		Recovery:  dedupe.SameKey(24 * time.Hour),
		Observe: func(_ context.Context, e consumer.Event) {
			fmt.Printf("%v, skipped: %v\n", e.Disposition, e.Skipped)
			if left--; left == 0 {
				stop()
			}
		},
	})
	if err != nil {
		fmt.Println(err)
	}
	// Output:
	// refunding 4200 for ch_42, with a key of 36 characters
	// acked, skipped: false
	// acked, skipped: true
}
