package service

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
)

const payoutQueueURL = "https://sqs.test/payouts"

func newPayroll(sender store.Sender, queueURL string, sellers int) payroll {
	return payroll{sender, queueURL, func(context.Context, Week) (payouts []Payout, _ error) {
		for i := range sellers {
			payouts = append(payouts, Payout{Seller: fmt.Sprint("seller-", i), Cents: 100})
		}
		return payouts, nil
	}}
}

func (p payroll) config() consumer.Config {
	return consumer.Config{
		Operation: "weekly-payouts", Handler: consumer.Job(p.enqueuePayouts), Recovery: dedupe.AtLeastOnce(),
	}
}

// A ledger counts each seller's payments. Like a bank without idempotency keys, it pays every request.
type ledger map[string]int

func (l ledger) config() consumer.Config {
	pay := func(_ context.Context, _ string, p Payout) (string, error) {
		l[p.Seller]++
		return "paid-" + p.Seller, nil
	}
	return consumer.Config{Operation: "pay-seller", Handler: consumer.Call(pay), Recovery: dedupe.AtMostOnce()}
}

func (l ledger) wantOnceEach(t *testing.T, sellers int) {
	t.Helper()
	basetest.WantEqual(t, "sellers who were paid", len(l), sellers)
	for seller, payments := range l {
		basetest.WantEqual(t, "payments of "+seller, payments, 1)
	}
}

// A flakySender sends only half of its first batch, and then fails.
type flakySender struct {
	consumertest.Sender

	hasFailed bool
}

func (s *flakySender) Send(ctx context.Context, batch store.OutboxBatch) error {
	if s.hasFailed {
		return s.Sender.Send(ctx, batch)
	}
	s.hasFailed = true
	batch.Messages = batch.Messages[:len(batch.Messages)/2]
	return errors.Join(s.Sender.Send(ctx, batch), context.DeadlineExceeded)
}

func TestFanOutPaysEachSellerOnceAfterAnyCrash(t *testing.T) {
	t.Parallel()
	const sellers = 12 // more than an outbox holds
	week := consumertest.Message("week", Week{End: time.Now()})
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		sender, paid := &flakySender{}, ledger{}
		w.Run(newPayroll(sender, payoutQueueURL, sellers).config(), week)
		consumertest.New(t).Run(paid.config(), sender.Messages(payoutQueueURL)...)
		paid.wantOnceEach(t, sellers)
	})
}

func TestFanOutAfterAStepPaysEachSellerOnceAfterAnyCrash(t *testing.T) {
	t.Parallel()
	const sellers = 2
	week := consumertest.Message("week", Week{End: time.Now()})
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		sender, paid, funded := &flakySender{}, ledger{}, map[string]int{}
		cfg := consumer.Config{Operation: "weekly-payouts"}
		cfg.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, week Week) (string, error) {
			id, err := dedupe.Step(ctx, op, "fund", func(_ context.Context, key string) (string, error) {
				funded[key]++
				return key, nil
			})
			if err != nil {
				return "", err
			}
			return id, newPayroll(sender, payoutQueueURL, sellers).enqueuePayouts(ctx, week)
		})
		find := func(_ context.Context, q reconcile.Query) (string, bool, error) {
			return q.DownstreamKey, funded[q.DownstreamKey] > 0, nil
		}
		cfg.Recovery = reconcile.Lookup(time.Minute, reconcile.Step("fund", find))
		basetest.WantEqual(t, "status", w.Run(cfg, week), consumertest.Completed)
		ledger(funded).wantOnceEach(t, 1)
		consumertest.New(t).Run(paid.config(), sender.Messages(payoutQueueURL)...)
		paid.wantOnceEach(t, sellers)
	})
}

func TestFanOutThatIsRepeatedAfterItsRecordsHaveExpiredPaysNobodyAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, paid, week := consumertest.New(t), ledger{}, consumertest.Message("week", Week{End: time.Now()})
		for _, want := range []consumertest.Status{consumertest.Completed, consumertest.DeadLettered} {
			sender := &consumertest.Sender{}
			w.Run(newPayroll(sender, payoutQueueURL, 3).config(), week)
			basetest.WantEqual(t, "status", w.Run(paid.config(), sender.Messages(payoutQueueURL)...), want)
			time.Sleep(60 * 24 * time.Hour)
		}
		paid.wantOnceEach(t, 3)
	})
}
