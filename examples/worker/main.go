// Command worker pays each requested refund once, through a provider that would pay twice if it were asked twice.
//
// This file is the part that an application writes. Package demo supplies the rest: a queue, a table, the requests and
// a summary. Everything runs in this process unless you name a server: see -help and README.md.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/examples/worker/internal/bank"
	"github.com/claimonce/claimonce/examples/worker/internal/demo"
)

// Your own main would call sqs.Queue, dynamo.Table and the worker's Run, as examples/quickstart does.
func main() { demo.Main(newWorker) }

// Never change these names while records exist. They are part of the keys in the table and at the provider.
const (
	operation = "refund"
	stepPay   = "pay-back"
)

func newWorker(env demo.Env) (*consumer.Consumer, error) {
	r := refunds{bank: env.Bank}
	cfg := consumer.Config{
		OnAbandoned: dedupe.RerunUnlessBegun,
		Tenant:      consumer.TenantAttribute("Tenant"),
		Reconciler:  reconcile.Void(r.reconcile),
		Reconcile:   reconcile.Config{ProviderTimeout: bank.Timeout, AskAfter: 2 * time.Minute},
		Logger:      env.Logger,
	}
	cfg = env.Tune(cfg) // The demo shortens all waits and counts the deliveries.
	return consumer.New(operation, env.Source, env.Store, consumer.JSON(r.handle), cfg)
}

// Refund is the body of a message.
type Refund struct {
	Charge   string      `json:"charge"`
	Amount   json.Number `json:"amount"` // A float64 would round money.
	Currency string      `json:"currency"`
	Reason   string      `json:"reason,omitempty"`
}

// Receipt is the stored result. It answers every duplicate.
type Receipt struct {
	ID  string `json:"refund_id"`
	Key string `json:"idempotency_key"`
}

type refunds struct{ bank *bank.Bank }

// handle pays one refund. Its error tells claimonce whether money may have moved.
func (r refunds) handle(ctx context.Context, op *dedupe.Operation, req Refund) (Receipt, error) {
	if err := r.bank.Connect(req.Charge); err != nil {
		return Receipt{}, dedupe.NotCommitted(err) // Nothing was sent, so a retry is safe.
	}
	step, err := op.Begin(ctx, stepPay) // From here on, a crash leaves the refund unknown.
	if err != nil {
		return Receipt{}, err
	}
	id, err := r.bank.Refund(ctx, bank.Request{Key: step.Key(), Reference: op.Key().StoreID(), Charge: req.Charge})
	switch {
	case errors.Is(err, bank.ErrVoided):
		return Receipt{}, dedupe.NotCommitted(err) // The reconciler was faster. The retry gets a new key.
	case errors.Is(err, bank.ErrDeclined):
		return Receipt{}, dedupe.Permanent(err) // No retry can help.
	case err != nil:
		return Receipt{}, fmt.Errorf("refund: %w", err) // The bank may have paid. The reconciler finds out.
	}
	return Receipt{ID: id, Key: op.Key().ID}, nil
}

// reconcile resolves an unknown refund. It voids the keys used so far, so that a late request cannot be paid.
func (r refunds) reconcile(_ context.Context, q reconcile.Question) (reconcile.Answer, error) {
	for _, key := range q.DownstreamKeys(stepPay) {
		if id, paid := r.bank.Void(key); paid {
			return reconcile.CommittedJSON(Receipt{ID: id, Key: q.Key().ID}), nil
		}
	}
	return reconcile.NotCommitted("the provider has not paid, and voided the key"), nil
}
