package main

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/examples/checkout/internal/demo"
	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Charge is the message from the API to the worker.
type Charge struct {
	Card     string      `json:"card"`
	Amount   json.Number `json:"amount"`
	Currency string      `json:"currency"`
}

// stepCharge is part of the provider's key, so never rename it while records exist.
const stepCharge = "charge-card"

// settle must outlast any request to the provider. With a real one, that takes minutes.
const settle = 4 * time.Second

// The provider charges every time it is asked, even for a key that it has seen. It can only look keys up.
type worker struct{ provider *psp.Client }

func runWorker(ctx context.Context, env demo.Env) error {
	w := worker{env.Provider}
	c, err := consumer.New(env.Quick(consumer.Config{
		Operation: operationCharge,
		Source:    sqs.Queue(env.Queue, sqs.Config{WaitTime: time.Second}), // A short poll lets the demo end soon.
		Store:     dynamo.Table(env.Table),
		Handler:   consumer.JSON(w.charge),
		Recovery:  reconcile.LookUp(settle, reconcile.LastStep(stepCharge, w.findCharge)),
		Tenant:    consumer.TenantAttribute("Tenant"), // The API's sender passes the customer on.
		Logger:    env.Logger,
	}))
	if err != nil {
		return err
	}
	demo.Ready()
	return c.Run(ctx)
}

// charge returns the provider's id, which the customer sees as the receipt.
func (w worker) charge(ctx context.Context, op *dedupe.Operation, c Charge) (string, error) {
	return dedupe.Step(ctx, op, stepCharge, func(ctx context.Context, key string) (string, error) {
		// The provider keeps both keys, so you can still find the charge after its record has expired.
		id := op.Key().ID
		paid, err := w.provider.Pay(ctx, psp.Payment{
			Key: key, Operation: id, Reference: c.Card + " " + id, Amount: c.Amount, Currency: c.Currency,
		})
		switch {
		case errors.Is(err, psp.ErrDown):
			err = dedupe.Unavailable(err)
		case errors.Is(err, psp.ErrDeclined):
			err = dedupe.Permanent(err)
		}
		return paid.ID, err // Any other error makes the outcome unknown, as a crash does.
	})
}

// findCharge is called if a charge was interrupted.
func (w worker) findCharge(ctx context.Context, q reconcile.Question) (id string, found bool, _ error) {
	paid, err := w.provider.Find(ctx, q.Key)
	if err != nil || len(paid) == 0 {
		return "", false, err
	}
	return paid[0].ID, true, nil
}
