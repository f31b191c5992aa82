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

// This file runs variants of a refund worker. Package firstrefund has the one that docs/refunds.md shows.

func refundWorker(bank Bank) consumer.Config {
	return consumer.Config{
		Operation: "refund",
		Source:    sqs.Queue(os.Getenv("QUEUE_URL")),
		Store:     dynamo.Table("claimonce"),
		Handler:   consumer.Call(bank.Refund),
		Recovery:  dedupe.AtMostOnce(),
	}
}

// fakeBank ignores keys, like the bank of the guides.
type fakeBank struct {
	keyLog

	locked      bool // It rejects each request, and books nothing.
	searchFails int  // how many more searches fail
}

func (b *fakeBank) Refund(ctx context.Context, key string, _ Refund) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	if b.locked {
		return "", dedupe.NotCommitted(errors.New("the account is locked"))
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

// bankThatLosesAResponse pays the first refund, and then times out.
func bankThatLosesAResponse() *fakeBank { return &fakeBank{keyLog: keyLog{loses: 1}} }

// wantRefunds runs one refund, and checks its end and the bank's own count.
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
		id, err = bank.FindRefund(ctx, q.DownstreamKey) // You write this. It returns "" if there is none.
		return id, id != "", err
	}
	// Two minutes is the longest that a request can need to take effect.
	cfg.Recovery = reconcile.Lookup(2*time.Minute, find)
	return cfg
}

func TestLookupThatReturnsItsErrorPaysOnce(t *testing.T) {
	t.Parallel()
	bank := bankThatLosesAResponse()
	bank.searchFails = 1
	wantRefunds(t, workerWithLookup(bank), bank, consumertest.Completed, 1)
}

// refundsAfterUnlocking lets a refund use up its attempts. Then the account is unlocked, and a duplicate arrives.
func refundsAfterUnlocking(t *testing.T, bank *fakeBank, handler consumer.Handler) int {
	t.Helper()
	cfg := workerWithLookup(bank)
	cfg.Handler = handler
	cfg.MaxAttempts = 3
	w := consumertest.New(t)
	w.Run(cfg, refundMessage)
	bank.locked = false
	w.Run(cfg, refundMessage)
	return bank.Refunds()
}

func TestNoticeOfGiveUpIsFinal(t *testing.T) {
	t.Parallel()
	bank, notices := &fakeBank{locked: true}, 0
	sendSorry := func(context.Context, Refund) error { notices++; return nil }
	refund := func(ctx context.Context, key string, r Refund) (string, error) {
		id, err := bank.Refund(ctx, key, r)
		if consumer.IsLastAttempt(ctx, err) {
			return "", dedupe.GiveUp(err, func(ctx context.Context) error { return sendSorry(ctx, r) })
		}
		return id, err
	}
	if got := refundsAfterUnlocking(t, bank, consumer.Call(refund)); got != 0 || notices != 1 {
		t.Errorf("got %d refunds after %d notices, want 0 after 1", got, notices)
	}
}

func TestTwoCustomersWithOneKeyNeedTenants(t *testing.T) {
	t.Parallel()
	fromAcme := consumertest.Message("order-17", Refund{Cents: 4200})
	fromBolt := consumertest.Message("order-17", Refund{Cents: 4200}) // Wrong: nothing tells the shops apart.
	shared := &fakeBank{}
	consumertest.New(t).Run(workerWithLookup(shared), fromAcme, fromBolt)
	if shared.Refunds() != 1 {
		t.Errorf("without tenants: got %d refunds, want 1", shared.Refunds())
	}

	bank := &fakeBank{}
	cfg := workerWithLookup(bank)
	cfg.Tenant = consumer.TenantAttribute("Tenant")
	fromAcme = consumertest.Message("order-17", Refund{Cents: 4200}, "Tenant", "acme")
	fromBolt = consumertest.Message("order-17", Refund{Cents: 4200}, "Tenant", "bolt")
	end := consumertest.New(t).Run(cfg, fromAcme, fromBolt)
	if end != consumertest.Completed || bank.Refunds() != 2 {
		t.Errorf("with tenants: got %s with %d refunds, want completed with 2", end, bank.Refunds())
	}
}
