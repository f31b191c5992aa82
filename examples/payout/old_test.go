package main

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/examples/internal/exampletest"
	"github.com/claimonce/claimonce/examples/internal/rows"
	"github.com/claimonce/claimonce/store"
)

// A duplicate that comes when the record has expired is found by the application's own row, under both keys, and
// this provider would pay again.
func TestOldDuplicateIsFound(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const window = 24 * time.Hour
		rig := exampletest.New(t, dedupe.Config{
			OnAbandoned: dedupe.Reconcile, Window: window, Sender: told{},
		})
		key := dedupe.Key{Operation: operation, ID: "order-1"}
		work := payouts{
			replies: "replies", provider: rig.Provider,
			rows: rows.Table[Receipt]{Client: rig.DynamoDB, Name: exampletest.OwnTable},
		}
		req := Payout{Reference: "inv-1", Amount: "12.50", Currency: "EUR"}
		providerKey := exampletest.WantPaidOnce(t, rig, key, work.handle, req, func() { time.Sleep(2 * window) })
		row, found, err := work.rows.Find(t.Context(), key)
		if err != nil || !found || row.Key != key.ID || row.ProviderKey != providerKey {
			t.Errorf("the row is %+v, %v, %v; want both keys, %s and %s", row, found, err, key.ID, providerKey)
		}
	})
}

// told is whoever hears of payouts.
type told struct{}

func (told) Check(store.Dispatch) error { return nil }

func (told) Send(context.Context, store.Dispatch) error { return nil }
