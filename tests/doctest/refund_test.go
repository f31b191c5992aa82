package doctest_test

import (
	"context"
	"os"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store/dynamo"
)

// This file checks that the refund worker shown in the README and doc.go compiles.

type Refund struct{ Cents int }

// Bank stands in for the user's own payment provider client.
type Bank interface {
	Refund(ctx context.Context, key string, r Refund) (id string, err error)
	Find(ctx context.Context, q reconcile.Query) (id string, found bool, err error)
}

func _(ctx context.Context, bank Bank) error {
	err := consumer.Run(ctx, consumer.Config{
		Operation: "refund", // Keys are scoped to this name, so never change it.
		Source:    sqs.Queue(os.Getenv("QUEUE_URL")),
		Store:     dynamo.Table("claimonce"),
		Handler:   consumer.Call(bank.Refund),     // func(ctx, downstreamKey string, r Refund) (id string, err error)
		Recovery:  dedupe.SameKey(24 * time.Hour), // or reconcile.Lookup(2*time.Minute, bank.Find)
	})
	return err
}

// Check that the alternative recovery mentioned in the comment above also compiles.
func _(bank Bank) dedupe.Recovery { return reconcile.Lookup(2*time.Minute, bank.Find) }
