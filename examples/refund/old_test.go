package main

import (
	"cmp"
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/examples/internal/exampletest"
	"github.com/claimonce/claimonce/examples/internal/rows"
)

// The application's own row finds a duplicate whose record has expired. This provider would pay again.
func TestOldDuplicateIsFound(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const window = 24 * time.Hour
		rig := exampletest.New(t, dedupe.Config{Window: window})
		key := dedupe.Key{Operation: operation, ID: "order-1"}
		work := refunds{
			provider: rig.Provider,
			rows:     rows.Table[Receipt]{Client: rig.DynamoDB, Name: exampletest.OwnTable},
		}
		req := Refund{Reference: "inv-1", Amount: "12.50", Currency: "EUR"}
		do := func() dedupe.Reply[Receipt] {
			t.Helper()
			got, err := dedupe.Do(t.Context(), rig.Ledger, key, []byte("{}"), work.recovery(time.Minute),
				func(ctx context.Context, op *dedupe.Operation) (Receipt, error) { return work.handle(ctx, op, req) })
			if err != nil {
				t.Fatal(err)
			}
			return got
		}
		first := do()
		if within := do(); !within.Replayed {
			t.Error("within the window, the duplicate is not answered from its record")
		}
		time.Sleep(2 * window)
		if old := do(); old.Replayed || old.Value != first.Value {
			t.Errorf("the old duplicate got %+v, replayed %v; want %+v, from the row alone",
				old.Value, old.Replayed, first.Value)
		}
		paid := rig.Charges()
		if len(paid) != 1 {
			t.Fatalf("got %d charges, want 1", len(paid))
		}
		row, _, err := work.rows.Find(t.Context(), key)
		if want := (Receipt{Refund: paid[0].ID, Key: key.ID}); err != nil || row != want {
			t.Errorf("got the row %+v, %v; want %+v", row, err, want)
		}
	})
}

// The first attempt writes its row, but the answer to that write is lost.
func TestRetryThatFindsItsOwnRowCompletes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rig := exampletest.New(t, dedupe.Config{})
		work := refunds{rig.Provider, rows.Table[Receipt]{Client: rig.DynamoDB, Name: exampletest.OwnTable}}
		key := dedupe.Key{Operation: operation, ID: "order-1"}
		for _, lost := range []error{context.DeadlineExceeded, nil} {
			_, err := dedupe.Do(t.Context(), rig.Ledger, key, []byte("{}"), work.recovery(time.Minute),
				func(ctx context.Context, op *dedupe.Operation) (Receipt, error) {
					receipt, err := work.handle(ctx, op, Refund{Reference: "inv-1", Amount: "12.50", Currency: "EUR"})
					return receipt, cmp.Or(err, lost)
				})
			if paid := len(rig.Charges()); !errors.Is(err, lost) || paid != 1 {
				t.Errorf("got %v and %d charges, want %v and 1", err, paid, lost)
			}
		}
	})
}
