package main

import (
	"context"
	"encoding/json"
	"errors"
	"time"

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

// Labels are stored with the claim, so that a person sees them before deciding about a refund.
func (r Refund) Labels() map[string]string {
	return map[string]string{"reference": r.Reference, "amount": r.Amount.String() + " " + r.Currency}
}

// Receipt is the stored result, which answers duplicates. The application's own row keeps it too, so the key still
// finds the refund after its record has expired.
type Receipt struct {
	Refund string `json:"refund_id"`
	Key    string `json:"idempotency_key"`
}

// stepPay names the handler's effect. It is part of the provider's key, so never rename it while records exist.
const stepPay = "pay-back"

// refunds holds the application's code.
type refunds struct {
	provider *psp.Client
	rows     rows.Table[Receipt] // the application's own table, whose rows never expire
}

func (r refunds) handle(ctx context.Context, op *dedupe.Operation, req Refund) (Receipt, error) {
	old, found, err := r.rows.Find(ctx, op.Key())
	if err != nil {
		return Receipt{}, dedupe.NotCommitted(err)
	}
	id, err := dedupe.Step(ctx, op, stepPay, func(ctx context.Context, key string) (string, error) {
		if found { // It is a duplicate whose record has expired.
			return old.Refund, nil
		}
		paid, err := r.provider.Pay(ctx, psp.Payment{
			Key: key, Operation: op.Key().ID, Reference: req.Reference, Amount: req.Amount, Currency: req.Currency,
		})
		return paid.ID, mark(err)
	})
	if err != nil {
		return Receipt{}, err
	}
	receipt := Receipt{Refund: id, Key: op.Key().ID}
	return receipt, r.rows.Add(ctx, op.Key(), receipt) // If this fails, the next attempt gets the id without paying.
}

// mark says what an error of the provider proves.
func mark(err error) error {
	switch {
	case errors.Is(err, psp.ErrDown):
		return dedupe.Unavailable(err) // The worker waits until the provider is back.
	case errors.Is(err, psp.ErrDeclined):
		return dedupe.Permanent(err)
	}
	return err // After any other error, the provider may have paid. The reconciler finds out.
}

// recovery asks the provider about an interrupted refund, once no request can still arrive.
// It does not use reconcile.LastStep, because the handler must still write its row.
func (r refunds) recovery(settle time.Duration) dedupe.Recovery {
	return reconcile.LookUp(settle, reconcile.Step(stepPay, r.find))
}

func (r refunds) find(ctx context.Context, q reconcile.Question) (id string, found bool, err error) {
	paid, err := r.provider.Find(ctx, q.Key)
	if err != nil || len(paid) == 0 {
		return "", false, err // After an error, the question is asked again later.
	}
	return paid[0].ID, true, nil
}
