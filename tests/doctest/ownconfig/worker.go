// Package ownconfig is the example worker from docs/aws.md that reuses an existing aws.Config and table.
package ownconfig

import (
	"context"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
)

func runWorker(ctx context.Context, cfg aws.Config, queueURL, table string, handler consumer.Handler) error {
	source, err := sqs.New(awssqs.NewFromConfig(cfg), queueURL, sqs.Config{})
	if err != nil {
		return err
	}
	store, err := dynamo.New(dynamodb.NewFromConfig(cfg), table, dynamo.Config{})
	if err != nil {
		return err
	}
	return consumer.Run(ctx, consumer.Config{
		Operation: "send-invoice",
		Source:    source,
		Store:     store,
		Handler:   handler,
		Recovery:  dedupe.AtLeastOnce(),
	})
}
