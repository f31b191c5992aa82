package outbox_test

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

func ExampleRelay() {
	ctx, records := context.Background(), memstore.New()
	sender := outbox.SendFunc(func(_ context.Context, batch store.OutboxBatch) error {
		_, err := fmt.Fprintln(os.Stdout, "sent to", batch.Messages[0].To)
		return err
	})
	client, err := dedupe.NewClient(records, dedupe.Config{Sender: sender})
	if err != nil {
		log.Fatal(err)
	}

	// Simulate a producer that called postgres.SendTx, committed, and then crashed.
	key := dedupe.Key{Operation: "request-payout", ID: "4711"}
	swap := func(e store.Precondition, next store.Record) (store.Record, error) {
		return records.CompareAndSwap(ctx, key, e, next)
	}
	messages := []dedupe.OutboxMessage{{To: "payouts", Operation: "payout", Key: key.ID}}
	if err := outbox.Stage(ctx, client, key, messages, swap); err != nil {
		log.Fatal(err)
	}

	relay, err := outbox.NewRelay(client, key.Operation)
	if err != nil {
		log.Fatal(err)
	}
	if err := relay.RunOnce(ctx); err != nil { // A long-running service would call Run instead.
		log.Fatal(err)
	}
	fmt.Println("the pass found", relay.Backlogs()[key.Operation].Unsent, "record")
	// Output:
	// sent to payouts
	// the pass found 1 record
}
