package main

import (
	"context"
	"encoding/json"
	"fmt"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/producer"
)

// createQueue creates a queue and its dead-letter queue on the in-process server.
func createQueue(ctx context.Context, client *awssqs.Client, name string) (url string, err error) {
	arn := "arn:aws:sqs:us-east-1:000000000000:" + name
	allow := fmt.Sprintf(`{"redrivePermission":"byQueue","sourceQueueArns":[%q]}`, arn)
	_, err = client.CreateQueue(ctx, &awssqs.CreateQueueInput{
		QueueName: new(name + "-dlq"), Attributes: map[string]string{"RedriveAllowPolicy": allow},
	})
	if err != nil {
		return "", err
	}
	policy := fmt.Sprintf(`{"deadLetterTargetArn":%q,"maxReceiveCount":"1000"}`, arn+"-dlq")
	out, err := client.CreateQueue(ctx, &awssqs.CreateQueueInput{
		QueueName: new(name), Attributes: map[string]string{"VisibilityTimeout": "4", "RedrivePolicy": policy},
	})
	if err != nil {
		return "", err
	}
	return *out.QueueUrl, nil
}

// sendRefund enqueues a refund request, as a producer would.
func sendRefund(ctx context.Context, client *awssqs.Client, url, key string) error {
	job := producer.Job[map[string]string]{Key: key, Body: map[string]string{"amount": "12.00"}}
	return producer.Enqueue(ctx, sqs.NewSender(sqs.SenderConfig{Client: client}), url, job)
}

// enqueuePayout sends a payout message, which carries its idempotency key in the body rather than in an attribute.
func enqueuePayout(ctx context.Context, client *awssqs.Client, url string, p payout) error {
	body, _ := json.Marshal(p) // Marshaling a struct of strings cannot fail.
	_, err := client.SendMessage(ctx, &awssqs.SendMessageInput{
		QueueUrl: &url, MessageBody: new(string(body)),
		MessageAttributes: map[string]types.MessageAttributeValue{
			"Producer": {DataType: new("String"), StringValue: new("weekly-payouts")},
		},
	})
	return err
}
