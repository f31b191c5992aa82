// Command ledger books each requested entry once. It writes the entry to its own table in one transaction with the
// completion, so an interrupted attempt can simply run again.
//
// Without flags everything runs in this process.
package main

import (
	"context"
	"io"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/stage"
	"github.com/claimonce/claimonce/store/dynamo"
)

func main() { stage.Main(operation, run) }

// operation is part of every record's key. Never derive it from a queue's name.
const operation = "ledger"

// worker builds the consumer, as your own program would. The stage supplies the addresses and the demo's settings.
func worker(_ context.Context, s *stage.Stage) (*consumer.Consumer, error) {
	queue := sqs.Queue(s.Queue, sqs.Config{WaitTime: time.Second}) // A short poll lets the demo end soon.
	store := dynamo.Table(s.Table)
	return consumer.New(stage.Rehearse(s, queue, store, books{table: s.Own}.book, consumer.Config{
		Operation: operation, Recovery: dedupe.AtLeastOnce(), Ledger: dedupe.Config{Transactional: true},
	}))
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	return stage.Example{Name: operation, Worker: worker, Messages: demo()}.Run(ctx, args, stdout, stderr)
}

// demo returns the sample requests.
func demo() []stage.Message {
	return []stage.Message{
		{Key: "entry-1", Body: `{"account":"acc-1","reference":"inv-1","amount":"120.00"}`},
		{Key: "entry-1", Body: `{"account":"acc-1","reference":"inv-1","amount":"120.00"}`},
		{Key: "entry-2", Body: `{"account":"acc-1","reference":"inv-2","amount":"-20.00"}`},
		{Key: "entry-3", Body: `{"account":"acc-1","reference":"inv-3","amount":"many"}`},
	}
}
