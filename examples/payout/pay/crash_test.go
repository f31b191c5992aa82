package pay_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/examples/payout/pay"
)

// fakeBank records each transfer's reference. Like the real bank, it does not use references to deduplicate transfers.
type fakeBank struct {
	pay.Bank

	references []string
}

func (b *fakeBank) Transfer(ctx context.Context, reference string, o pay.Order) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	if o.Account == "closed" {
		return "", dedupe.Permanent(errors.New("the account is closed"))
	}
	b.references = append(b.references, reference)
	return "tr-" + reference, nil
}

func (b *fakeBank) Find(_ context.Context, reference string) (id string, found bool, err error) {
	return "tr-" + reference, slices.Contains(b.references, reference), nil
}

// stubTable holds a single payout whose status is always Requested.
type stubTable struct {
	pay.Table

	order pay.Order
}

func (s stubTable) Get(ctx context.Context, _ string) (pay.Payout, error) {
	return pay.Payout{Order: s.order, Status: pay.Requested, RequestedAt: time.Now()}, ctx.Err()
}

func (stubTable) Save(ctx context.Context, _ pay.Payout) error { return ctx.Err() }

func TestEveryCrashOrdersOneTransfer(t *testing.T) {
	t.Parallel()
	order := pay.Order{PayoutID: "p-17", Try: 1, Account: "ann", Cents: 1200}
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		bank := &fakeBank{}
		s := &pay.Service{Table: stubTable{order: order}, Bank: bank, MaxLatency: 2 * time.Minute}
		m := consumertest.Message(order.Key().ID, order)
		if end := w.Run(s.Worker(nil, nil), m, m); end != consumertest.Completed || len(bank.references) != 1 {
			t.Errorf("got %s with %d transfers, want completed with 1", end, len(bank.references))
		}
	})
}

func TestDeclinedOrderNeverCompletesAfterACrash(t *testing.T) {
	t.Parallel()
	order := pay.Order{PayoutID: "p-17", Try: 1, Account: "closed", Cents: 1200}
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		s := &pay.Service{Table: stubTable{order: order}, Bank: &fakeBank{}, MaxLatency: 2 * time.Minute}
		end := w.Run(s.Worker(nil, nil), consumertest.Message(order.Key().ID, order))
		// A decline after a crash does not prove that the interrupted request had no effect.
		if end != consumertest.DeadLettered && end != consumertest.Unknown {
			t.Errorf("got %s, want a dead letter or an unknown outcome", end)
		}
	})
}
