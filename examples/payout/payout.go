package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/examples/internal/rows"
	"github.com/claimonce/claimonce/internal/testkit/psp"
)

// Payout is a request to pay somebody.
type Payout struct {
	Reference string      `json:"reference"`
	Amount    json.Number `json:"amount"` // A float64 would round money.
	Currency  string      `json:"currency"`
}

// Receipt is the stored result, which answers duplicates. The application's own row keeps both keys too, so they still
// find the payout after its record has expired.
type Receipt struct {
	Payment     string `json:"payment_id"`
	Key         string `json:"idempotency_key"`
	ProviderKey string `json:"provider_key"`
}

// stepPay names the handler's effect. It is part of the provider's key, so never rename it while records exist.
const stepPay = "pay"

// payouts holds the application's code.
type payouts struct {
	provider *psp.Client
	replies  string
	rows     rows.Table[Receipt] // the application's own table, whose rows never expire
}

func (p payouts) handle(ctx context.Context, op *dedupe.Operation, req Payout) (Receipt, error) {
	send := func(ctx context.Context, o dedupe.Outgoing) error { return outbox.Send(ctx, op, o) }
	if old, found, err := p.rows.Find(ctx, op.Key()); err != nil {
		return Receipt{}, dedupe.NotCommitted(err)
	} else if found {
		return old, p.tell(ctx, send, old) // a duplicate whose record has expired
	}
	step, err := op.Begin(ctx, stepPay)
	if err != nil {
		return Receipt{}, err
	}
	paid, err := p.provider.Pay(ctx, psp.Payment{
		Key: step.Key(), Operation: op.Key().ID, Reference: req.Reference, Amount: req.Amount, Currency: req.Currency,
	})
	switch { // These errors prove that nothing was paid only because the client never repeats a request.
	case errors.Is(err, psp.ErrDown), errors.Is(err, psp.ErrVoided):
		return Receipt{}, dedupe.NotCommitted(err) // run again later; after a void, under another key
	case errors.Is(err, psp.ErrDeclined):
		return Receipt{}, dedupe.Permanent(err)
	case err != nil:
		return Receipt{}, fmt.Errorf("payout: %w", err) // The provider may have paid. The reconciler finds out.
	}
	return p.done(ctx, send, op.Key(), paid)
}

// ask resolves an unknown payout. It voids every key used so far, so that a late request cannot be paid. The next
// attempt gets a new key.
func (p payouts) ask(ctx context.Context, q reconcile.Question) (reconcile.Answer, error) {
	var paid []psp.Receipt
	for _, key := range q.DownstreamKeys(stepPay) {
		got, err := p.provider.Void(ctx, key)
		if err != nil {
			return reconcile.Answer{}, err // asked again later
		}
		paid = append(paid, got...)
	}
	if len(paid) == 0 {
		return reconcile.NotCommitted("the provider has not paid, and its keys are void"), nil
	}
	receipt, err := p.done(ctx, q.Send, q.Key(), paid[0])
	return reconcile.CommittedJSON(receipt), err
}

// done writes the application's row and the outgoing message, for both the handler and the reconciler. The message is
// stored with the receipt and sent before the ack.
func (p payouts) done(
	ctx context.Context, send func(context.Context, dedupe.Outgoing) error, key dedupe.Key, paid psp.Receipt,
) (Receipt, error) {
	receipt := Receipt{Payment: paid.ID, Key: key.ID, ProviderKey: paid.Key}
	if err := p.rows.Add(ctx, key, receipt); err != nil {
		return receipt, err
	}
	return receipt, p.tell(ctx, send, receipt)
}

func (p payouts) tell(ctx context.Context, send func(context.Context, dedupe.Outgoing) error, receipt Receipt) error {
	body, err := json.Marshal(receipt)
	if err != nil {
		return err
	}
	return send(ctx, dedupe.Outgoing{To: p.replies, Body: body})
}
