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

// Receipt is the stored result, which the customer sees.
type Receipt struct {
	ID     string    `json:"id"`
	PaidAt time.Time `json:"paid_at"`
}

// stepCharge is part of the provider's key, so never rename it while records exist.
const stepCharge = "charge-card"

// The provider charges every time it is asked, even for a key that it has seen. It can only look keys up.
type worker struct{ provider *psp.Client }

func runWorker(ctx context.Context, env demo.Env) error {
	// A short poll lets the demo end soon.
	source := sqs.Queue(env.Queue, sqs.Config{WaitTime: time.Second})
	store := dynamo.Table(env.Table)
	w := worker{env.Provider}
	c, err := consumer.New(operationCharge, source, store, consumer.JSON(w.charge), env.Quick(consumer.Config{
		Tenant:      consumer.TenantAttribute("Tenant"), // The API's sender passes the customer on.
		OnAbandoned: dedupe.RerunUnlessBegun,
		Reconciler:  reconcile.LookUp(w.lookUp),
		// AskAfter must outlast any request to the provider. With a real one, that takes minutes.
		Reconcile: reconcile.Config{ProviderTimeout: 3 * time.Second, AskAfter: 6 * time.Second},
		Logger:    env.Logger,
	}))
	if err != nil {
		return err
	}
	demo.Ready()
	return c.Run(ctx)
}

func (w worker) charge(ctx context.Context, op *dedupe.Operation, c Charge) (Receipt, error) {
	step, err := op.Begin(ctx, stepCharge)
	if err != nil {
		return Receipt{}, err
	}
	// The provider keeps both keys, so you can still find the charge after its record has expired.
	id := op.Key().ID
	paid, err := w.provider.Pay(ctx, psp.Payment{
		Key: step.Key(), Operation: id, Reference: c.Card + " " + id, Amount: c.Amount, Currency: c.Currency,
	})
	switch { // These errors prove that nothing was paid only because the client never repeats a request.
	case errors.Is(err, psp.ErrDown):
		err = dedupe.Unavailable(err)
	case errors.Is(err, psp.ErrDeclined):
		err = dedupe.Permanent(err)
	}
	return Receipt{paid.ID, paid.PaidAt}, err // Any other error makes the outcome unknown, as a crash does.
}

// lookUp resolves an unknown outcome.
func (w worker) lookUp(ctx context.Context, q reconcile.Question) (reconcile.Answer, error) {
	for _, key := range q.DownstreamKeys(stepCharge) {
		switch paid, err := w.provider.Find(ctx, key); {
		case err != nil:
			return reconcile.Answer{}, err
		case len(paid) > 0:
			return reconcile.CommittedJSON(Receipt{paid[0].ID, paid[0].PaidAt}), nil
		}
	}
	return reconcile.NotCommitted("the provider has no such charge"), nil
}
