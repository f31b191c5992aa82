// Command enqueue is the example producer from docs/jobs.md.
package main

import (
	"context"
	"log"
	"os"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

func main() {
	ctx := context.Background()
	cfg, err := config.LoadDefaultConfig(ctx)
	if err != nil {
		log.Fatal(err)
	}
	_, err = sqs.NewFromConfig(cfg).SendMessage(ctx, &sqs.SendMessageInput{
		QueueUrl:    new(os.Getenv("QUEUE_URL")),
		MessageBody: new(`{"to":"ann@example.com"}`),
		MessageAttributes: map[string]types.MessageAttributeValue{
			"Idempotency-Key": {DataType: new("String"), StringValue: new("invoice-17")},
		},
	})
	if err != nil {
		log.Fatal(err)
	}
}
