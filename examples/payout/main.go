// Command payout pays each requested payout once, in mode Reconcile. After a crash or a failed call, the reconciler
// voids the provider's keys before anything runs again. Each completed payout sends a message.
//
// Without flags, everything runs in this process. examples/provider runs the provider separately.
package main

import (
	"context"
	"io"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/examples/internal/rows"
	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/internal/testkit/stage"
	"github.com/claimonce/claimonce/store/dynamo"
)

func main() { stage.Main(operation, run) }

// operation is part of every record's key. Never derive it from a queue's name.
const operation = "payout"

// worker builds the consumer, as your own program would. The stage supplies the addresses and the demo's settings.
func worker(ctx context.Context, s *stage.Stage) (*consumer.Consumer, error) {
	queue := sqs.Queue(s.Queue, sqs.Config{WaitTime: time.Second}) // A short poll lets the demo end soon.
	store := dynamo.Table(s.Table)
	sender, err := sqs.OpenSender(ctx, sqs.SenderConfig{})
	if err != nil {
		return nil, err
	}
	own, err := rows.Open[Receipt](ctx, s.Own)
	if err != nil {
		return nil, err
	}
	p := payouts{provider: s.Provider, replies: s.Replies, rows: own}
	cfg := consumer.Config{
		OnAbandoned: dedupe.Reconcile,
		Reconciler:  reconcile.Void(p.ask),
		Reconcile:   reconcile.Config{ProviderTimeout: stage.ProviderTimeout, AskAfter: 6 * time.Second},
		Ledger:      dedupe.Config{Sender: sender},
	}
	parts := stage.Rehearse(s, queue, store, p.handle, cfg)
	return consumer.New(operation, parts.Queue, parts.Store, consumer.JSON(parts.Handler), parts.Config)
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	return stage.Example{
		Name: operation, Mode: dedupe.Reconcile, Worker: worker,
		Provider: psp.Voids, Messages: stage.Payments(),
	}.Run(ctx, args, stdout, stderr)
}
