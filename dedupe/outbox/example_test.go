package outbox_test

import (
	"context"
	"fmt"
	"log"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// A refund is requested twice, and its receipt is sent once.
func Example() {
	sender := outbox.SendFunc(func(_ context.Context, d store.Dispatch) error {
		fmt.Printf("to %s: %s\n", d.Messages[0].To, d.Messages[0].Body)
		return nil
	})
	ledger, err := dedupe.NewLedger(memory.New(), dedupe.Config{Sender: sender})
	if err != nil {
		log.Fatal(err)
	}
	refund := func(ctx context.Context, op *dedupe.Operation) (string, error) {
		return "done", outbox.Send(ctx, op, dedupe.Outgoing{To: "receipts", Body: []byte("refunded")})
	}
	key := dedupe.Key{Operation: "refund", ID: "refund-17"}
	for range 2 {
		_, err := dedupe.Do(context.Background(), ledger, key, []byte(`{}`), dedupe.AtLeastOnce(), refund)
		if err != nil {
			log.Fatal(err)
		}
	}
	// Output: to receipts: refunded
}
