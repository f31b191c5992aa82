package main

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
)

func TestRefundIsPaidOnceAfterAnyCrash(t *testing.T) {
	t.Parallel()
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		fake := &fakeBank{}
		m := consumertest.Message("refund-17", Refund{Charge: "ch_1", Cents: 4200})
		status := w.Run(config(fake.start(t)), m, m)
		if status != consumertest.Completed || fake.payments() != 1 {
			t.Errorf("got %s with %d payments, want completed with 1", status, fake.payments())
		}
	})
}

func TestSameKeyPaysTwiceAtBankThatIgnoresKeys(t *testing.T) {
	t.Parallel()
	fake := &fakeBank{script: []response{{pays: true, status: 502}}}
	cfg := config(fake.start(t))
	cfg.Recovery = dedupe.SameKey(24 * time.Hour)
	consumertest.New(t).Run(cfg, consumertest.Message("refund-17", Refund{Charge: "ch_1", Cents: 4200}))
	if fake.payments() != 2 {
		t.Errorf("got %d payments, want 2", fake.payments())
	}
}

func TestLedgerRowAndReceiptSurviveAnyCrash(t *testing.T) {
	t.Parallel()
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		fake, ledger, down := &fakeBank{}, map[string]Refund{}, true
		addRow := func(_ context.Context, id string, r Refund) error {
			if down {
				down = false
				return errors.New("the database is down")
			}
			ledger[id] = r
			return nil
		}
		m := consumertest.Message("refund-17", Refund{Charge: "ch_1", Cents: 4200})
		status := w.Run(configWithLedger(fake.start(t), addRow, "receipts"), m)
		receipts := len(w.Outcomes[0].Sent)
		if status != consumertest.Completed || fake.payments() != 1 || len(ledger) != 1 || receipts != 1 {
			t.Errorf("got %s with %d payments, %d rows and %d receipts, want completed with one of each",
				status, fake.payments(), len(ledger), receipts)
		}
	})
}
