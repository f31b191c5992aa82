package sqs_test

import (
	"context"
	"log"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/ops/operator/sqs"
)

// After an outage, send back the refunds whose attempts were used up.
func Example() {
	var (
		desk    *operator.Desk // your desk, with a Trail
		refunds sqs.Queue      // your client, queue URL and consumer
	)
	ctx := context.Background()
	batch, err := desk.Look(ctx, refunds, operator.Selection{Reasons: []string{deadletter.Exhausted}})
	if err != nil {
		log.Fatal(err)
	}
	by := operator.Actor{Name: "ann", Reason: "the provider is back"}
	for _, letter := range batch.Letters {
		if err := batch.Redrive(ctx, letter, by, operator.Include{}); err != nil {
			log.Print(err)
		}
	}
	if err := batch.Close(ctx); err != nil {
		log.Print(err)
	}
}
