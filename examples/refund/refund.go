package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/examples/internal/rows"
	"github.com/claimonce/claimonce/internal/testkit/psp"
)

// Refund is a request to pay an amount back.
type Refund struct {
	Reference string      `json:"reference"`
	Amount    json.Number `json:"amount"` // A float64 would round money.
	Currency  string      `json:"currency"`
}

// Receipt is the stored result, which answers duplicates. The application's own row keeps both keys too, so they still
// find the refund after its record has expired.
type Receipt struct {
	Refund      string `json:"refund_id"`
	Key         string `json:"idempotency_key"`
	ProviderKey string `json:"provider_key"`
}

// stepPay names the handler's effect. It is part of the provider's key, so never rename it while records exist.
const stepPay = "pay-back"

// refunds holds the application's code.
type refunds struct {
	provider *psp.Client
	rows     rows.Table[Receipt] // the application's own table, whose rows never expire
}

func (r refunds) handle(ctx context.Context, op *dedupe.Operation, req Refund) (Receipt, error) {
	if old, found, err := r.rows.Find(ctx, op.Key()); err != nil {
		return Receipt{}, dedupe.NotCommitted(err)
	} else if found {
		return old, nil // a duplicate whose record has expired
	}
	step, err := op.Begin(ctx, stepPay) // from here on, an error does not prove that nothing happened
	if err != nil {
		return Receipt{}, err
	}
	paid, err := r.provider.Pay(ctx, psp.Payment{
		Key: step.Key(), Operation: op.Key().ID, Reference: req.Reference, Amount: req.Amount, Currency: req.Currency,
	})
	switch {
	case errors.Is(err, psp.ErrDown):
		// This client never repeats a request. With one that does, even a refused connection can follow a payment.
		return Receipt{}, dedupe.Unavailable(err) // The worker waits until the provider is back.
	case errors.Is(err, psp.ErrDeclined):
		return Receipt{}, dedupe.Permanent(err)
	case err != nil:
		return Receipt{}, fmt.Errorf("refund: %w", err) // The provider may have paid. The reconciler finds out.
	}
	return r.done(ctx, op.Key(), paid)
}

// ask looks up an unknown refund. It runs only when no request can still arrive, so "not paid" stays true.
func (r refunds) ask(ctx context.Context, q reconcile.Question) (reconcile.Answer, error) {
	for _, key := range q.DownstreamKeys(stepPay) {
		paid, err := r.provider.Find(ctx, key)
		if err != nil {
			return reconcile.Answer{}, err // asked again later
		}
		if len(paid) > 0 {
			receipt, err := r.done(ctx, q.Key(), paid[0])
			return reconcile.CommittedJSON(receipt), err
		}
	}
	return reconcile.NotCommitted("the provider has not paid"), nil
}

// done writes the application's row, for both the handler and the reconciler.
func (r refunds) done(ctx context.Context, key dedupe.Key, paid psp.Receipt) (Receipt, error) {
	receipt := Receipt{Refund: paid.ID, Key: key.ID, ProviderKey: paid.Key}
	return receipt, r.rows.Add(ctx, key, receipt)
}
