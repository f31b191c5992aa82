package outbox_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

func ExampleRelay() {
	ctx, records := context.Background(), memory.New()
	sender := outbox.SendFunc(func(_ context.Context, d store.Dispatch) error {
		_, err := fmt.Fprintln(os.Stdout, "sent to", d.Messages[0].To)
		return err
	})
	ledger, err := dedupe.NewLedger(records, dedupe.Config{Sender: sender, Lease: time.Second})
	if err != nil {
		log.Fatal(err)
	}

	// This stands for a producer that called postgres.SendTx, committed and died.
	key := dedupe.Key{Operation: "request-payout", ID: "4711"}
	swap := func(e store.Expect, next store.Record) (store.Record, error) { return records.Swap(ctx, key, e, next) }
	messages := []dedupe.Outgoing{{To: "payouts", Operation: "payout", Key: key.ID}}
	if err := outbox.Stage(ctx, ledger, key, messages, swap); err != nil {
		log.Fatal(err)
	}

	relay, err := outbox.NewRelay(ledger, key.Operation)
	if err != nil {
		log.Fatal(err)
	}
	time.Sleep(200 * time.Millisecond)      // A relay leaves a message to its producer for a sixth of this short lease.
	if err := relay.Pass(ctx); err != nil { // A service calls Run.
		log.Fatal(err)
	}
	fmt.Println("the pass found", relay.Backlogs()[key.Operation].Unsent, "record")
	// Output:
	// sent to payouts
	// the pass found 1 record
}
