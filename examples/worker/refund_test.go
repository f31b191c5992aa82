package main

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer/consumertest"
)

// A recordingBank accepts and records every refund request.
type recordingBank struct {
	Bank

	paid []Refund
}

func (b *recordingBank) Refund(_ context.Context, _ string, r Refund) (string, error) {
	b.paid = append(b.paid, r)
	return "re_1", nil
}

func TestBankReceivesRefundOnceWithAllFields(t *testing.T) {
	t.Parallel()
	refund := Refund{Charge: "ch_1", Amount: "687.20", Currency: "CHF"}
	m := consumertest.Message("refund-17", refund, "Tenant", "acme")
	var bank recordingBank
	end := consumertest.New(t).Run(config(&bank, time.Minute), m, m)
	if end != consumertest.Completed || !slices.Equal(bank.paid, []Refund{refund}) {
		t.Errorf("got %s with payments %v, want completed with only %v", end, bank.paid, refund)
	}
}
