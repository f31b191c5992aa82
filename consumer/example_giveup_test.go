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

type Charge struct{ Customer string }

// lockedBank rejects every charge with an error that confirms that no money was moved.
type lockedBank struct{}

func (lockedBank) Charge(context.Context, string, Charge) (id string, err error) {
	fmt.Println("the bank rejects it")
	return "", dedupe.NotCommitted(errors.New("the account is locked"))
}

func sendSorry(_ context.Context, customer string) error {
	fmt.Println("sorry,", customer)
	return nil
}

// The handler gives up on its third attempt. The customer is notified after the failure has been stored.
func ExampleIsLastAttempt() {
	var bank lockedBank
	charge := func(ctx context.Context, downstreamKey string, c Charge) (string, error) {
		id, err := bank.Charge(ctx, downstreamKey, c)
		if consumer.IsLastAttempt(ctx, err) {
			return "", dedupe.GiveUp(err, func(ctx context.Context) error { return sendSorry(ctx, c.Customer) })
		}
		return id, err
	}

	charges := memqueue.New(memqueue.Config{})
	charges.Send(memqueue.Message{
		Attributes: map[string]string{"Idempotency-Key": "order-17"},
		Body:       []byte(`{"customer":"Ann"}`),
	})

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	err := consumer.Run(ctx, consumer.Config{
		Operation: "charge",
		Source:    charges.Source(),
		Store:     memstore.New(),
		Handler:   consumer.Call(charge),
		Recovery:  dedupe.SameKey(24 * time.Hour),
		Dedupe:    dedupe.Config{MaxAttempts: 3},
		Backoff:   time.Millisecond,

		Logger: slog.New(slog.DiscardHandler),
		Observe: func(_ context.Context, e consumer.Event) {
			if e.Disposition == queue.DeadLettered {
				fmt.Println("dead letter:", e.Reason)
				stop()
			}
		},
	})
	if err != nil {
		fmt.Println(err)
	}
	// Output:
	// the bank rejects it
	// the bank rejects it
	// the bank rejects it
	// sorry, Ann
	// dead letter: given_up
}
