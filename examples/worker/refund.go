package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Refund is the body of a message.
type Refund struct {
	Charge   string      `json:"charge"`
	Amount   json.Number `json:"amount"` // A float64 would introduce rounding errors.
	Currency string      `json:"currency"`
	Reason   string      `json:"reason,omitempty"`
}

// Bank is your client for the payment provider.
type Bank interface {
	// Refund sends one request with the downstream key, and returns the refund's id. It must not retry.
	Refund(ctx context.Context, downstreamKey string, r Refund) (id string, err error)

	// Void first makes the provider reject the key forever, and then searches for a refund with that key.
	// If either call fails, it must return an error, because paid == false lets the refund run again.
	Void(ctx context.Context, downstreamKey string) (id string, paid bool, err error)
}

// Bank.Refund returns one of these errors only if it is certain that nothing was paid. Never use them for a timeout.
var (
	ErrNotSent  = errors.New("the request was not sent")
	ErrVoided   = errors.New("the key was voided")
	ErrDeclined = errors.New("the refund was declined")
)

// run pays refunds until ctx is done or the process receives SIGINT or SIGTERM. Call it from your main function.
func run(ctx context.Context, bank Bank) error {
	// maxLatency is the longest time that a refund can take to appear in the provider's search results.
	// Choose it well above the provider's longest delay: if it is too short, a refund can be paid twice.
	const maxLatency = 2 * time.Minute

	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	return consumer.Run(ctx, config(bank, maxLatency))
}

func config(bank Bank, maxLatency time.Duration) consumer.Config {
	r := refunder{bank: bank}
	return consumer.Config{
		Operation: "refund", // The name is part of every key, so never change it.
		Source:    sqs.Queue(os.Getenv("QUEUE_URL")),
		Store:     dynamo.Table("claimonce"),
		Handler:   consumer.Call(r.pay),
		Recovery:  reconcile.Void(maxLatency, r.void),
		Tenant:    consumer.TenantAttribute("Tenant"), // The tenant is part of every key too.
	}
}

type refunder struct{ bank Bank }

// pay issues one refund and returns its ID, which claimonce stores. Later duplicates are skipped. The returned error
// tells claimonce whether money may have moved.
func (r refunder) pay(ctx context.Context, downstreamKey string, req Refund) (string, error) {
	id, err := r.bank.Refund(ctx, downstreamKey, req)
	switch {
	case errors.Is(err, ErrNotSent):
		return "", dedupe.NotCommitted(err) // The request was never sent, so a retry is safe.
	case errors.Is(err, ErrVoided):
		return "", dedupe.NotCommitted(err) // The reconciler voided the key first. The retry gets a new key.
	case errors.Is(err, ErrDeclined):
		return "", dedupe.Permanent(err) // No retry can help.
	}
	return id, err // After any other error the bank may have paid, so the reconciler looks up the outcome.
}

// void is called if a refund was interrupted. It makes the bank reject the key, so that a late request cannot be paid.
func (r refunder) void(ctx context.Context, q reconcile.Query) (id string, paid bool, err error) {
	return r.bank.Void(ctx, q.DownstreamKey)
}
