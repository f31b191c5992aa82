package main

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/psp"
)

// A business is the application's refund code.
type business struct{ provider *psp.Client }

type request struct {
	Reference string      `json:"reference"`
	Amount    json.Number `json:"amount"`
	Currency  string      `json:"currency"`
	Before    int         `json:"before"` // ms of work before and after the provider call, where faults hurt most
	After     int         `json:"after"`
}

type receipt struct {
	Payment string `json:"payment_id"`
}

const stepPay = "pay-back"

func (b business) refund(ctx context.Context, op *dedupe.Operation, r request) (receipt, error) {
	step, err := op.Begin(ctx, stepPay)
	if err != nil {
		return receipt{}, err
	}
	pass(time.Duration(r.Before) * time.Millisecond)
	// This handler misbehaves on purpose: it calls the provider even after losing its lease.
	paid, err := b.provider.Pay(context.WithoutCancel(ctx), psp.Payment{
		Key: step.Key(), Operation: op.Key().ID, Reference: r.Reference, Amount: r.Amount, Currency: r.Currency,
	})
	switch {
	case errors.Is(err, psp.ErrDown), errors.Is(err, psp.ErrVoided):
		return receipt{}, dedupe.NotCommitted(err)
	case errors.Is(err, psp.ErrDeclined):
		return receipt{}, dedupe.Permanent(err)
	case err != nil:
		return receipt{}, err // nobody knows: the reconciler finds out
	}
	pass(time.Duration(r.After) * time.Millisecond)
	return receipt{paid.ID}, nil
}

func (b business) lookUp(ctx context.Context, q reconcile.Question) (reconcile.Answer, error) {
	return settled(ctx, q, b.provider.Find, "the provider has not paid")
}

func (b business) void(ctx context.Context, q reconcile.Question) (reconcile.Answer, error) {
	return settled(ctx, q, b.provider.Void, "the provider has not paid, and its keys are void")
}

func settled(
	ctx context.Context, q reconcile.Question, ask func(context.Context, string) ([]psp.Receipt, error), nothing string,
) (reconcile.Answer, error) {
	for _, key := range q.DownstreamKeys(stepPay) {
		paid, err := ask(ctx, key)
		if err != nil {
			return reconcile.Answer{}, err // asked again later
		}
		if len(paid) > 0 {
			return reconcile.CommittedJSON(receipt{paid[0].ID}), nil
		}
	}
	return reconcile.NotCommitted(nothing), nil
}
