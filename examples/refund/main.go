// Command refund is a worker that pays each refund once, through a bank that ignores idempotency keys but can be
// searched. docs/refunds.md explains it, and the README's quick start runs it against the bank in ./fakebank.
//
// With LEDGER_TABLE and NOTICE_QUEUE_URL set, it also writes a ledger row for each refund, and tells the customer
// whether the refund was sent or declined.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Refund is a message's JSON body.
type Refund struct {
	Charge string `json:"charge"`
	Cents  int    `json:"cents"`
}

// Labels tell an operator what to search for, because records don't store the body.
func (r Refund) Labels() map[string]string {
	return map[string]string{"charge": r.Charge, "cents": strconv.Itoa(r.Cents)}
}

func (r Refund) check() error {
	if r.Charge == "" || r.Cents <= 0 { // A missing or misspelled field arrives as zero.
		return dedupe.Permanent(errors.New("invalid refund"))
	}
	return nil
}

func config(b bank) consumer.Config {
	return consumer.Config{
		Operation: "refund",
		Source:    sqs.Queue(os.Getenv("QUEUE_URL")),
		Store:     dynamo.Table("claimonce"),
		Handler:   consumer.Call(b.refund),
		Recovery:  reconcile.Lookup(2*time.Minute, reconcile.Step("refund", b.find)),
	}
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second Ctrl-C exits immediately.
	cfg, err := configFromEnv(ctx)
	if err != nil {
		log.Fatal(err)
	}
	cfg.Observe = func(_ context.Context, e consumer.Event) { log.Printf("%s skipped=%t", e.Key.ID, e.Skipped) }
	if err := consumer.Run(ctx, cfg); err != nil {
		log.Fatal(err)
	}
}
