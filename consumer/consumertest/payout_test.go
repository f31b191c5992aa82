package consumertest_test

import (
	"context"
	"slices"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
)

type Payout struct{ ID, Amount string }

func (p Payout) Labels() map[string]string { return map[string]string{"id": p.ID} }

// A fakeBank is a provider, and the payout that uses it.
type fakeBank struct {
	Holds, Transfers int

	knowsKeys bool
	byLabel   bool // The finders look for a label, and not for the step's key.
	keys      []string
}

func (b *fakeBank) effect(count *int) func(context.Context, string) (string, error) {
	return func(_ context.Context, key string) (string, error) {
		if !b.knowsKeys || !slices.Contains(b.keys, key) {
			*count++
			b.keys = append(b.keys, key)
		}
		return "id", nil
	}
}

func (b *fakeBank) finder(count *int) reconcile.FindFunc {
	return func(_ context.Context, q reconcile.Question) (id string, found bool, err error) {
		if b.byLabel {
			return "id", *count > 0 && q.Label("id") == "p-1", nil
		}
		return "id", slices.Contains(b.keys, q.Key), nil
	}
}

func (b *fakeBank) finders() []reconcile.Finder {
	return []reconcile.Finder{
		reconcile.Step("reserve", b.finder(&b.Holds)), reconcile.Step("transfer", b.finder(&b.Transfers)),
	}
}

func (b *fakeBank) payout(ctx context.Context, op *dedupe.Operation, _ Payout) (string, error) {
	if _, err := dedupe.Step(ctx, op, "reserve", b.effect(&b.Holds)); err != nil {
		return "", err
	}
	id, err := dedupe.Step(ctx, op, "transfer", b.effect(&b.Transfers))
	if err != nil {
		return "", err
	}
	return id, outbox.Send(ctx, op, dedupe.Outgoing{To: "receipts"})
}

func config(b *fakeBank) consumer.Config {
	return production(consumer.JSON(b.payout), reconcile.LookUp(time.Minute, b.finders()...))
}
