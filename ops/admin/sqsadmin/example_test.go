package sqsadmin_test

import (
	"context"
	"fmt"
	"log"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/admin/sqsadmin"
)

// Count a queue's messages and dead letters. To see them in the console, add the same Queue to Client.Queues.
func ExampleQueue() {
	ctx := context.Background()
	client := awssqs.NewFromConfig(aws.Config{ // in-memory emulator
		Region: "eu-central-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: awstest.New().Client(), BaseEndpoint: aws.String("http://aws.invalid"),
	})
	create := func(name string) string {
		out, err := client.CreateQueue(ctx, &awssqs.CreateQueueInput{QueueName: &name})
		if err != nil {
			log.Fatal(err)
		}
		return *out.QueueUrl
	}
	refunds := sqsadmin.Queue{Client: client, URL: create("refunds"), DeadLetterURL: create("refunds-dlq")}
	deadLetter := &awssqs.SendMessageInput{QueueUrl: &refunds.DeadLetterURL, MessageBody: new("{}")}
	_, err := client.SendMessage(ctx, deadLetter)
	if err != nil {
		log.Fatal(err)
	}

	depth, err := refunds.Depth(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(depth.Waiting, "waiting,", depth.DeadLetters, "dead")
	// Output: 0 waiting, 1 dead
}
