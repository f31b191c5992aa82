package doctest_test

import (
	"context"
	"errors"
	"testing"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
)

// This file runs two mistakes with payouts from docs/mistakes.md.

func TestReleaseAfterAnyErrorFreesMoneyThatHasLeft(t *testing.T) {
	t.Parallel()
	bank, released := &keyLog{loses: 1}, 0
	releaseHold := func(context.Context) error { released++; return nil }
	transfer := func(_ context.Context, key string) (string, error) { return bank.execute(key) }
	cfg := consumer.Config{Operation: "payout"}
	cfg.Recovery = reconcile.Lookup(maxLatency, reconcile.Step("transfer", bank.Find))
	cfg.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ Refund) (string, error) {
		id, err := dedupe.Step(ctx, op, "transfer", transfer)
		if err != nil { // Wrong: this error may be a timeout.
			return "", errors.Join(err, releaseHold(ctx))
		}
		return id, nil
	})
	end := consumertest.New(t).Run(cfg, refundMessage)
	if end != consumertest.Completed || len(bank.keys) != 1 || released != 1 {
		t.Errorf("got %s with %d transfers and %d releases, want completed, 1 and 1", end, len(bank.keys), released)
	}
}

// pendingBank accepts each transfer, and pays none within the test.
type pendingBank struct{ keyLog }

func (*pendingBank) FindPaid(context.Context, string) (id string, found bool, err error) {
	return "", false, nil
}

func TestLookupThatSeesOnlyPaidTransfersOrdersASecondOne(t *testing.T) {
	t.Parallel()
	bank := &pendingBank{keyLog{loses: 1}}
	find := func(ctx context.Context, q reconcile.Query) (id string, found bool, err error) {
		return bank.FindPaid(ctx, q.DownstreamKey) // Wrong: a pending transfer is not found.
	}
	cfg := consumer.Config{Operation: "transfer", Handler: consumer.Call(bank.Refund)}
	cfg.Recovery = reconcile.Lookup(maxLatency, find)
	if consumertest.New(t).Run(cfg, refundMessage); len(bank.keys) != 2 {
		t.Errorf("got %d transfers, want 2", len(bank.keys))
	}
}
