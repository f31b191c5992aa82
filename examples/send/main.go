// Command send is the smallest producer. It sends one message with an idempotency key to the standard SQS queue
// at QUEUE_URL:
//
//	go run ./examples/send order-17 '{"charge":"ch_1","cents":4200}'
//
// A real producer saves the key before its first attempt, and sends the same key on every retry. See package keys.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

func main() {
	queueURL := os.Getenv("QUEUE_URL")
	if len(os.Args) != 3 || queueURL == "" {
		fmt.Fprintln(os.Stderr, "usage: QUEUE_URL=URL send KEY BODY")
		os.Exit(2)
	}
	if err := send(context.Background(), queueURL, os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, "send:", err)
		os.Exit(1)
	}
}

func send(ctx context.Context, queueURL, key, body string) error {
	cfg, err := config.LoadDefaultConfig(ctx)
	if err != nil {
		return err
	}
	_, err = sqs.NewFromConfig(cfg).SendMessage(ctx, &sqs.SendMessageInput{
		QueueUrl:    &queueURL,
		MessageBody: &body,
		MessageAttributes: map[string]types.MessageAttributeValue{
			"Idempotency-Key": {DataType: aws.String("String"), StringValue: &key},
		},
	})
	return err
}
