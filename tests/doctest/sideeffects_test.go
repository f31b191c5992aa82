package doctest_test

import (
	"context"
	"crypto/rand"
	"slices"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store/dynamo"
)

// This file verifies the statements in docs/steps.md that can be tested without PostgreSQL.

func TestSameKeyIsSafeOnlyIfEveryProviderHonorsKeys(t *testing.T) {
	basetest.SkipUnlessLong(t)
	t.Parallel()
	mostBookings := 0
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		bank, accounting := underSameKey.newBank(), underSameKey.newBank()
		cfg := twoStepConfig(bank, accounting)
		cfg.Recovery = dedupe.SameKey(24 * time.Hour)
		status := w.Run(cfg, refundMessage)
		underSameKey.wantOnce(t, status, len(bank.keys), len(accounting.keys))
	})
	consumertest.EveryCrash(t, func(_ *testing.T, w *consumertest.Worker) {
		accounting := &keyLog{}
		cfg := twoStepConfig(underSameKey.newBank(), accounting)
		cfg.Recovery = dedupe.SameKey(24 * time.Hour)
		w.Run(cfg, refundMessage)
		mostBookings = max(mostBookings, len(accounting.keys))
	})
	if mostBookings != 2 {
		t.Errorf("got at most %d bookings at a provider that ignores keys, want 2", mostBookings)
	}
}

func TestLookupAndAtMostOnceProtectMixedProviders(t *testing.T) {
	basetest.SkipUnlessLong(t)
	t.Parallel()
	for _, r := range []recoveryName{underLookup, underAtMostOnce} {
		consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
			bank, accounting := underSameKey.newBank(), &keyLog{}
			cfg := twoStepConfig(bank, accounting)
			cfg.Recovery = dedupe.AtMostOnce()
			if r == underLookup {
				cfg.Recovery = reconcile.Lookup(maxLatency,
					reconcile.SameKey("refund", 24*time.Hour), reconcile.Step("book", accounting.Find))
			}
			status := w.Run(cfg, refundMessage)
			r.wantOnce(t, status, len(bank.keys), len(accounting.keys))
		})
	}
}

func TestReceiptWorkerNeedsItsOwnNameAndRecovery(t *testing.T) {
	basetest.SkipUnlessLong(t)
	t.Parallel()
	for name, c := range map[string]struct {
		operation    string
		recovery     dedupe.Recovery
		fewest, most int // expected range of the number of emails sent
	}{
		"AtLeastOnce can repeat the email":   {"send-receipt", dedupe.AtLeastOnce(), 1, 2},
		"AtMostOnce never repeats the email": {"send-receipt", dedupe.AtMostOnce(), 0, 1},
		"a shared name suppresses the email": {"refund", dedupe.AtLeastOnce(), 0, 0},
	} {
		var counts []int
		consumertest.EveryCrash(t, func(_ *testing.T, w *consumertest.Worker) {
			w.Run(refundThatSendsAReceipt(&keyLog{}, "receipts"), refundMessage)
			receipt, emails := w.Outcomes[0].Sent[0], 0
			send := consumer.Job(func(context.Context, Refund) error {
				emails++
				return nil
			})
			cfg := consumer.Config{Operation: c.operation, Handler: send, Recovery: c.recovery}
			w.Run(cfg, consumertest.Message(receipt.Key, receipt.Body))
			counts = append(counts, emails)
		})
		if slices.Min(counts) != c.fewest || slices.Max(counts) != c.most {
			t.Errorf("%s: got %v emails, want %d to %d", name, counts, c.fewest, c.most)
		}
	}
}

func TestDynamoTxAfterAPaymentWritesOnceUnderEachRecovery(t *testing.T) {
	basetest.SkipUnlessLong(t)
	t.Parallel()
	forEachRecoveryAndCrash(t, func(t *testing.T, w *consumertest.Worker, r recoveryName) {
		db, bank := newNightlyJob(t), r.newBank()
		cfg := consumer.Config{Operation: "payout", Store: db.records, Recovery: r.forStep("pay", bank)}
		cfg.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ Refund) (string, error) {
			id, err := dedupe.Step(ctx, op, "pay", bank.pay)
			if err != nil {
				return "", err
			}
			item := map[string]types.AttributeValue{"id": &types.AttributeValueMemberS{Value: rand.Text()}}
			return id, dynamo.Tx(op, types.TransactWriteItem{Put: &types.Put{TableName: new("payouts"), Item: item}})
		})
		w.UseConfiguredStore = true
		status := w.Run(cfg, refundMessage)
		r.wantOnce(t, status, len(bank.keys), len(db.server.Items("payouts")))
	})
}
