// Command sqsloop shows dedupe.Do in an SQS loop of your own.
// Copy the folder and replace callRefundProvider and memoryRefundTable.
//
//	go run ./examples/sqsloop QUEUE_URL DEAD_LETTER_QUEUE_URL TABLE
//
// It works with standard and FIFO queues. docs/own-loop.md explains the configuration.
package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) != 3 {
		return errors.New("usage: sqsloop QUEUE_URL DEAD_LETTER_QUEUE_URL TABLE")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	cfg, err := config.LoadDefaultConfig(ctx)
	if err != nil {
		return err
	}
	store := dynamo.Table(args[2])
	if err := store.Check(ctx); err != nil {
		return err
	}
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	client, err := dedupe.NewClient(store, dedupe.Config{Logger: log})
	if err != nil {
		return err
	}
	l := loop{
		sqs: sqs.NewFromConfig(cfg), queue: args[0], deadLetters: args[1],
		dedupe: client, refunds: &memoryRefundTable{}, pay: callRefundProvider, log: log,
	}
	l.run(ctx)
	return nil
}

// callRefundProvider stands for the call to your provider. Send downstreamKey as the provider's idempotency key.
//
// Return dedupe.Permanent(err) if the provider declines, and dedupe.NotCommitted(err) if it surely did nothing.
// Make one request, with ctx. The step then stops an HTTP client that would repeat it.
// Any other error, such as a timeout, marks the refund unknown. It then waits for an operator.
func callRefundProvider(_ context.Context, downstreamKey string, r refund) (string, error) {
	fmt.Printf("paying back %d cents of %q\n", r.Cents, r.Charge)
	return "re_" + downstreamKey, nil
}
