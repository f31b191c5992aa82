// Command send is the smallest producer. It sends one message with an idempotency key to the standard SQS queue
// at QUEUE_URL:
//
//	go run ./examples/send order-17 '{"charge":"ch_1","cents":4200}'
//
// A real producer saves the key before its first attempt, and sends the same key on every retry. See package keys.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

func main() {
	tenant := flag.String("tenant", "", "the `customer` whose key it is, for a worker that reads the attribute Tenant")
	flag.Parse()
	queueURL := os.Getenv("QUEUE_URL")
	if flag.NArg() != 2 || queueURL == "" {
		fmt.Fprintln(os.Stderr, "usage: QUEUE_URL=URL send [-tenant CUSTOMER] KEY BODY")
		os.Exit(2)
	}
	if err := send(context.Background(), queueURL, *tenant, flag.Arg(0), flag.Arg(1)); err != nil {
		fmt.Fprintln(os.Stderr, "send:", err)
		os.Exit(1)
	}
}

func send(ctx context.Context, queueURL, tenant, key, body string) error {
	cfg, err := config.LoadDefaultConfig(ctx)
	if err != nil {
		return err
	}
	attributes := map[string]types.MessageAttributeValue{
		"Idempotency-Key": {DataType: aws.String("String"), StringValue: &key},
	}
	if tenant != "" {
		attributes["Tenant"] = types.MessageAttributeValue{DataType: aws.String("String"), StringValue: &tenant}
	}
	_, err = sqs.NewFromConfig(cfg).SendMessage(ctx, &sqs.SendMessageInput{
		QueueUrl: &queueURL, MessageBody: &body, MessageAttributes: attributes,
	})
	return err
}
