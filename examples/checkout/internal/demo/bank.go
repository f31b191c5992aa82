package demo

import (
	"context"
	"errors"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/examples/checkout/shop"
	"github.com/claimonce/claimonce/internal/testkit/fakebank"
)

// bankClient implements shop.Provider.
type bankClient struct {
	client *fakebank.Client
	timelineClient
}

func (b bankClient) Charge(ctx context.Context, key, orderKey string, c shop.Charge) (string, error) {
	receipt, err := b.client.Pay(ctx, fakebank.Payment{
		Key: key, Operation: orderKey, Reference: c.Card + " " + orderKey, Amount: c.Amount, Currency: c.Currency,
	})
	switch {
	case errors.Is(err, fakebank.ErrDown):
		err = dedupe.Unavailable(err)
	case errors.Is(err, fakebank.ErrDeclined):
		err = dedupe.Permanent(err)
	case err != nil:
		b.postEvent(ctx, orderKey, "bad", "No response from the bank", "The call timed out or the connection was lost.")
	}
	return receipt.ID, err
}

func (b bankClient) Find(ctx context.Context, key string) (id string, found bool, _ error) {
	receipts, err := b.client.Find(ctx, key)
	if err != nil || len(receipts) == 0 {
		return "", false, err
	}
	return receipts[0].ID, true, nil
}
