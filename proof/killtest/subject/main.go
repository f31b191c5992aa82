// Command subject is the worker that the kill tests kill. Its flags choose the recovery and the number of steps.
package main

import (
	"context"
	"flag"
	"io"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/internal/testkit/stage"
	"github.com/claimonce/claimonce/store/dynamo"
)

func main() { stage.Main(operation, run) }

const operation = "subject"

func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	var p payouts
	return stage.Example{
		Name: operation, Flags: p.flags, Worker: p.worker, Provider: psp.Voids, Messages: stage.Payments(),
	}.Run(ctx, args, stdout, stderr)
}

func (p *payouts) flags(fs *flag.FlagSet) {
	fs.StringVar(&p.choice, "recovery", "Void", "AtLeastOnce, AtMostOnce, SameKey, LookUp, LastStep, Mixed or Void")
	fs.DurationVar(&p.memory, "memory", dedupe.Forever, "how long the provider recognises a key")
	fs.BoolVar(&p.reserves, "reserve", false, "reserve the amount in a first step")
	fs.BoolVar(&p.sends, "send", false, "send a message for each completed payout")
}

func (p *payouts) worker(ctx context.Context, s *stage.Stage) (*consumer.Consumer, error) {
	p.provider, p.replies = s.Provider, s.Replies
	sender, err := sqs.OpenSender(ctx, sqs.SenderConfig{})
	if err != nil {
		return nil, err
	}
	queue := sqs.Queue(s.Queue, sqs.Config{WaitTime: time.Second}) // A short poll lets the worker stop soon.
	return consumer.New(stage.Rehearse(s, queue, dynamo.Table(s.Table), p.handle, consumer.Config{
		Operation: operation, Recovery: p.recovery(), Ledger: dedupe.Config{Sender: sender},
	}))
}
