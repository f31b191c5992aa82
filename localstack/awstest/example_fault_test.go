package awstest_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	sqstypes "github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/aws/smithy-go"

	"github.com/claimonce/claimonce/localstack/awstest"
)

func clientsOf(server *awstest.Server) (*sqs.Client, *dynamodb.Client) {
	cfg := aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: server.Client(), BaseEndpoint: aws.String("http://aws.invalid"),
	}
	return sqs.NewFromConfig(cfg), dynamodb.NewFromConfig(cfg)
}

func makeTable(ctx context.Context, client *dynamodb.Client, name string) error {
	_, err := client.CreateTable(ctx, &dynamodb.CreateTableInput{
		TableName: &name, BillingMode: types.BillingModePayPerRequest,
		AttributeDefinitions: []types.AttributeDefinition{
			{AttributeName: aws.String("id"), AttributeType: types.ScalarAttributeTypeS},
		},
		KeySchema: []types.KeySchemaElement{{AttributeName: aws.String("id"), KeyType: types.KeyTypeHash}},
	})
	return err
}

// A claim is written, but the response is lost. The SDK retries the call, and the condition fails because of the first
// write. A worker that concludes that another worker holds the claim would never run the operation. The item returned
// with the error shows the real owner.
func ExampleDropResponse() {
	ctx, server := context.Background(), awstest.New()
	_, client := clientsOf(server)
	if err := makeTable(ctx, client, "claims"); err != nil {
		fmt.Println(err)
		return
	}
	server.Inject(awstest.DropResponse("PutItem").Once())
	_, err := client.PutItem(ctx, &dynamodb.PutItemInput{
		TableName: aws.String("claims"),
		Item: map[string]types.AttributeValue{
			"id": &types.AttributeValueMemberS{Value: "refund 42"}, "owner": &types.AttributeValueMemberS{Value: "me"},
		},
		ConditionExpression:                 aws.String("attribute_not_exists(id)"),
		ReturnValuesOnConditionCheckFailure: types.ReturnValuesOnConditionCheckFailureAllOld,
	})
	if lost, ok := errors.AsType[*types.ConditionalCheckFailedException](err); ok {
		fmt.Println("lost against", lost.Item["owner"].(*types.AttributeValueMemberS).Value)
	}
	fmt.Println(server.CallCount("PutItem"), "calls")
	// Output:
	// lost against me
	// 2 calls
}

// A hook lets a test inspect the server in the middle of a call. This one sees the message just before it is deleted.
func ExampleFault() {
	ctx, server := context.Background(), awstest.New()
	client, _ := clientsOf(server)
	queue, err := client.CreateQueue(ctx, &sqs.CreateQueueInput{QueueName: aws.String("orders")})
	if err != nil {
		fmt.Println(err)
		return
	}
	_, err = client.SendMessage(ctx, &sqs.SendMessageInput{
		QueueUrl: queue.QueueUrl, MessageBody: aws.String("refund 1"),
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	remove := server.Inject(awstest.Fault{Operation: "DeleteMessage", Before: func(context.Context, awstest.Call) {
		fmt.Println("in flight before the delete:", server.Messages("orders")[0].InFlight)
	}})
	defer remove()
	work(ctx, client, *queue.QueueUrl, func(body string) { fmt.Println("handled", body) })
	fmt.Println("messages after it:", len(server.Messages("orders")))
	// Output:
	// handled refund 1
	// in flight before the delete: true
	// messages after it: 0
}

// ordersQueue creates the queue "orders". Its client never retries, so each fault reaches the caller.
func ordersQueue(server *awstest.Server) (client *sqs.Client, url *string) {
	client = sqs.NewFromConfig(aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: server.Client(), BaseEndpoint: aws.String("http://aws.invalid"), RetryMaxAttempts: 1,
	})
	queue, err := client.CreateQueue(context.Background(), &sqs.CreateQueueInput{QueueName: aws.String("orders")})
	if err != nil {
		log.Fatal(err)
	}
	return client, queue.QueueUrl
}

// Each fault makes the send fail. The caller cannot tell which of the failed sends reached the queue.
func ExampleServer_Inject() {
	for _, fault := range []awstest.Fault{
		awstest.Throttle("SendMessage"),
		awstest.FailBefore("SendMessage", http.StatusInternalServerError, "InternalError"),
		awstest.FailAfter("SendMessage", http.StatusInternalServerError, "InternalError"),
		awstest.DropRequest("SendMessage"),
		awstest.DropResponse("SendMessage"),
	} {
		server := awstest.New()
		client, url := ordersQueue(server)
		server.Inject(fault)
		_, err := client.SendMessage(context.Background(), &sqs.SendMessageInput{
			QueueUrl: url, MessageBody: aws.String("refund 1"),
		})
		response := "no response"
		if apiErr, ok := errors.AsType[smithy.APIError](err); ok {
			response = apiErr.ErrorCode()
		}
		fmt.Printf("%s, %d in the queue\n", response, len(server.Messages("orders")))
	}
	// Output:
	// ThrottlingException, 0 in the queue
	// InternalError, 0 in the queue
	// InternalError, 1 in the queue
	// no response, 0 in the queue
	// no response, 1 in the queue
}

// This example sets the error message that the code under test looks for. The fault affects only the first send.
func ExampleFault_WithErrorFields() {
	server := awstest.New()
	client, url := ordersQueue(server)
	denied := awstest.FailBefore("SendMessage", http.StatusForbidden, "AccessDenied")
	server.Inject(denied.WithErrorFields(map[string]any{"message": "not authorized to perform sqs:SendMessage"}).Once())

	in := &sqs.SendMessageInput{QueueUrl: url, MessageBody: aws.String("refund 1")}
	_, err := client.SendMessage(context.Background(), in)
	if apiErr, ok := errors.AsType[smithy.APIError](err); ok {
		fmt.Println(apiErr.ErrorMessage())
	}
	_, err = client.SendMessage(context.Background(), in)
	fmt.Println(err)
	// Output:
	// not authorized to perform sqs:SendMessage
	// <nil>
}

// The message is enqueued immediately, but the response takes an hour, so the caller gives up on a send that succeeded.
func ExampleDelay() {
	server := awstest.New()
	client, url := ordersQueue(server)
	ctx, giveUp := context.WithCancel(context.Background())
	defer giveUp()
	slow := awstest.Delay("SendMessage", 0, time.Hour)
	slow.After = func(context.Context, awstest.Call) { giveUp() } // In a testing/synctest bubble, use a timeout.
	server.Inject(slow)

	_, err := client.SendMessage(ctx, &sqs.SendMessageInput{QueueUrl: url, MessageBody: aws.String("refund 1")})
	fmt.Println("gave up:", errors.Is(err, context.Canceled))
	fmt.Println("in the queue:", len(server.Messages("orders")))
	// Output:
	// gave up: true
	// in the queue: 1
}

// A batch can partially fail without returning an error. Code that checks only the error loses the second message.
func ExampleFailEntries() {
	server := awstest.New()
	client, url := ordersQueue(server)
	server.Inject(awstest.FailEntries("SendMessageBatch", false, 1))

	out, err := client.SendMessageBatch(context.Background(), &sqs.SendMessageBatchInput{
		QueueUrl: url,
		Entries: []sqstypes.SendMessageBatchRequestEntry{
			{Id: aws.String("first"), MessageBody: aws.String("refund 1")},
			{Id: aws.String("second"), MessageBody: aws.String("refund 2")},
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	for _, failed := range out.Failed {
		fmt.Println("failed:", *failed.Id, *failed.Code)
	}
	for _, m := range server.Messages("orders") {
		fmt.Println("in the queue:", m.Body)
	}
	// Output:
	// failed: second InternalError
	// in the queue: refund 1
}
