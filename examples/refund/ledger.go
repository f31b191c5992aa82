package main

import (
	"context"
	"fmt"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
)

// An addRowFunc writes a ledger row unless one with that id exists, as INSERT ... ON CONFLICT (id) DO NOTHING does. It
// is called again if the worker crashes after the write.
type addRowFunc func(ctx context.Context, id string, r Refund) error

// configWithLedger is like config, but also writes a ledger row for each refund and sends a message to the queue at
// receiptsURL, from which a second worker notifies the customer. Call it from main once you have a ledger.
//
// Both happen outside the step, because a step that the lookup function has found does not run again. The step is named
// after the operation, so its downstream key is the same as under config.
func configWithLedger(b bank, addRow addRowFunc, receiptsURL string) consumer.Config {
	cfg := config(b)
	cfg.Dedupe.Sender = sqs.NewSender(sqs.SenderConfig{})
	cfg.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, r Refund) (string, error) {
		id, err := dedupe.Step(ctx, op, "refund", func(ctx context.Context, downstreamKey string) (string, error) {
			return b.refund(ctx, downstreamKey, r)
		})
		if err != nil {
			return "", err
		}
		if err := addRow(ctx, "refund:"+op.Key().ID, r); err != nil {
			return "", dedupe.NotCommitted(err) // The retry skips the completed step.
		}
		receipt := fmt.Appendf(nil, `{"cents":%d}`, r.Cents)
		return id, outbox.Send(ctx, op, dedupe.OutboxMessage{To: receiptsURL, Key: op.Key().ID, Body: receipt})
	})
	return cfg
}
