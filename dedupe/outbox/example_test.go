package outbox_test

import (
	"context"
	"fmt"
	"log"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// A refund is requested twice, and its receipt is sent once.
func ExampleSend() {
	sender := outbox.SendFunc(func(_ context.Context, batch store.OutboxBatch) error {
		fmt.Printf("to %s: %s\n", batch.Messages[0].To, batch.Messages[0].Body)
		return nil
	})
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{Sender: sender})
	if err != nil {
		log.Fatal(err)
	}
	refund := func(ctx context.Context, op *dedupe.Operation) (string, error) {
		return "done", outbox.Send(ctx, op, dedupe.OutboxMessage{To: "receipts", Body: []byte("refunded")})
	}
	key := dedupe.Key{Operation: "refund", ID: "refund-17"}
	for range 2 {
		_, err := dedupe.Do(context.Background(), client, key, []byte(`{}`), dedupe.AtLeastOnce(), refund)
		if err != nil {
			log.Fatal(err)
		}
	}
	// Output: to receipts: refunded
}

// A producer calls Flush to send its committed messages without waiting for a relay. A second Flush finds nothing to
// send.
func ExampleFlush() {
	ctx := context.Background()
	records := memstore.New()
	sender := outbox.SendFunc(func(_ context.Context, batch store.OutboxBatch) error {
		fmt.Println("sent to", batch.Messages[0].To)
		return nil
	})
	client, err := dedupe.NewClient(records, dedupe.Config{Sender: sender})
	if err != nil {
		log.Fatal(err)
	}

	// Simulate a call to postgres.SendTx followed by a COMMIT.
	key := dedupe.Key{Operation: "request-payout", ID: "4711"}
	swap := func(e store.Precondition, next store.Record) (store.Record, error) {
		return records.CompareAndSwap(ctx, key, e, next)
	}
	messages := []dedupe.OutboxMessage{{To: "payouts", Operation: "payout", Key: key.ID}}
	if err := outbox.Stage(ctx, client, key, messages, swap); err != nil {
		log.Fatal(err)
	}

	for range 2 {
		if err := outbox.Flush(ctx, client, key); err != nil {
			log.Println("the relay will send it:", err)
		}
	}
	// Output: sent to payouts
}
