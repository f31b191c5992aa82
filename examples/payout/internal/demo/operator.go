package demo

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/examples/payout/pay"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/producer"
	"github.com/claimonce/claimonce/store"
)

const (
	// maxLookups is the number of lookups after which the reconciler leaves an order to an operator. The default is 30.
	maxLookups = 1
	// maxRequestDelay is how long after a lease expires a request can still reach the bank. An operator who checks
	// sooner could miss the transfer.
	maxRequestDelay = maxLatency + maxClockSkew + time.Second
)

// resolveIfStuck does what an operator would do in the console. It searches the statement for the order's references,
// and records whether the bank has the order.
func (sim *simulation) resolveIfStuck(ctx context.Context, o pay.Order) error {
	rec, err := (&admin.Client{Dedupe: sim.app.Dedupe}).Load(ctx, o.Key())
	if err != nil || !needsOperator(rec) {
		return err
	}
	d := admin.Decision{Action: admin.ActionAllowRetry}
	for _, reference := range rec.DownstreamKeys(pay.Operation) {
		id, found, err := sim.bank.Find(ctx, reference)
		if err != nil {
			return err
		}
		if found {
			d = admin.Decision{Action: admin.ActionResolve, ProviderID: id}
		}
	}
	sim.bank.logf(o.PayoutID, "operator: checks the statement, and runs %s", d.Action)
	err = sim.decide(ctx, rec, d)
	if errors.Is(err, store.ErrConflict) { // A concurrent lookup updated the record first.
		return nil
	}
	if err != nil {
		return err
	}
	return sim.resend(ctx, o)
}

// needsOperator reports whether rec has an unknown outcome that lookups will not resolve, and enough time has passed
// that no request can still be in flight.
func needsOperator(rec store.Record) bool {
	declinedInDoubt := rec.Attention.Reasons&store.AttentionDeclined != 0
	lookupsExhausted := rec.Reconcile.Attempts >= maxLookups
	return rec.State == store.StateUnknown && (declinedInDoubt || lookupsExhausted) &&
		time.Now().After(rec.NextLookupAt(maxRequestDelay))
}

func (sim *simulation) decide(ctx context.Context, rec store.Record, d admin.Decision) error {
	d.Revision = rec.Revision
	d.By = admin.Actor{Name: "on call", Reason: "checked the statement"}
	client := &admin.Client{Dedupe: sim.app.Dedupe, AuditSink: audit.JSONLines(io.Discard)}
	_, err := client.Decide(ctx, rec, d)
	return err
}

// resend stands in for a redrive: it sends an order's message again, with the same key and body.
func (sim *simulation) resend(ctx context.Context, o pay.Order) error {
	return sim.send(ctx, o.Key().ID, o)
}

func (sim *simulation) send(ctx context.Context, key string, o pay.Order) error {
	sender := sqs.NewSender(sqs.SenderConfig{Client: sim.sqs})
	return producer.Enqueue(ctx, sender, sim.app.QueueURL, producer.Job[pay.Order]{Key: key, Body: o})
}
