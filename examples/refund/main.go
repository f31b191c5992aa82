// Command refund pays each requested refund once. If a worker dies during the payment, the reconciler looks the refund
// up at the provider before anything runs again.
//
// Without flags, everything runs in this process. examples/provider runs the provider separately.
package main

import (
	"context"
	"io"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/examples/internal/rows"
	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/internal/testkit/stage"
	"github.com/claimonce/claimonce/store/dynamo"
)

func main() { stage.Main(operation, run) }

// operation is part of every record's key. Never derive it from a queue's name.
const operation = "refund"

// worker builds the consumer, as your own program would. The stage supplies the addresses and the demo's settings.
func worker(ctx context.Context, s *stage.Stage) (*consumer.Consumer, error) {
	queue := sqs.Queue(s.Queue, sqs.Config{WaitTime: time.Second}) // A short poll lets the demo end soon.
	store := dynamo.Table(s.Table)
	own, err := rows.Open[Receipt](ctx, s.Own)
	if err != nil {
		return nil, err
	}
	r := refunds{provider: s.Provider, rows: own}
	return consumer.New(stage.Rehearse(s, queue, store, r.handle, consumer.Config{
		Operation: operation, Recovery: r.recovery(stage.Settle),
	}))
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	return stage.Example{
		Name: operation, Worker: worker, Provider: psp.Recognises, Messages: stage.Payments(),
	}.Run(ctx, args, stdout, stderr)
}
