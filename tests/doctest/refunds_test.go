package doctest_test

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store/dynamo"
)

// This file tests variants of a refund worker. The worker shown in docs/refunds.md is in examples/refund.

func refundWorker(bank Bank) consumer.Config {
	return consumer.Config{
		Operation: "refund",
		Source:    sqs.Queue(os.Getenv("QUEUE_URL")),
		Store:     dynamo.Table("claimonce"),
		Handler:   consumer.Call(bank.Refund),
		Recovery:  dedupe.AtMostOnce(),
	}
}

// fakeBank ignores idempotency keys, like the bank in the guides.
type fakeBank struct {
	keyLog

	searchFails int // number of upcoming searches that will fail
}

func (b *fakeBank) Refund(ctx context.Context, key string, _ Refund) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	return b.execute(key)
}

func (b *fakeBank) FindRefund(_ context.Context, key string) (string, error) {
	if b.searchFails > 0 {
		b.searchFails--
		return "", errors.New("the search is down")
	}
	if !slices.Contains(b.keys, key) {
		return "", nil
	}
	return "id-" + key, nil
}

func (b *fakeBank) Refunds() int { return len(b.keys) }

// bankThatLosesAResponse returns a bank that pays the first refund but reports a timeout.
func bankThatLosesAResponse() *fakeBank { return &fakeBank{keyLog: keyLog{loses: 1}} }

// wantRefunds processes one refund message, then checks its final status and the number of refunds that the bank paid.
func wantRefunds(t *testing.T, cfg consumer.Config, bank *fakeBank, wantEnd consumertest.Status, want int) {
	t.Helper()
	if end := consumertest.New(t).Run(cfg, refundMessage); end != wantEnd || bank.Refunds() != want {
		t.Errorf("got %s with %d refunds, want %s with %d", end, bank.Refunds(), wantEnd, want)
	}
}

func TestLostResponseWaitsForAnOperatorUnderAtMostOnce(t *testing.T) {
	t.Parallel()
	bank := bankThatLosesAResponse()
	wantRefunds(t, refundWorker(bank), bank, consumertest.Unknown, 1)
}

func workerWithLookup(bank *fakeBank) consumer.Config {
	cfg := refundWorker(bank)
	find := func(ctx context.Context, q reconcile.Query) (id string, found bool, err error) {
		id, err = bank.FindRefund(ctx, q.DownstreamKey) // returns "" if there is no such refund
		return id, id != "", err
	}
	// Assume that a request takes effect within two minutes, if at all.
	cfg.Recovery = reconcile.Lookup(2*time.Minute, find)
	return cfg
}

func TestRefundIsPaidOnceDespiteFailedLookup(t *testing.T) {
	t.Parallel()
	bank := bankThatLosesAResponse()
	bank.searchFails = 1
	wantRefunds(t, workerWithLookup(bank), bank, consumertest.Completed, 1)
}
