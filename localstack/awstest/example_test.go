package awstest_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/localstack/awstest"
)

// A worker deletes each message after handling it. One delete is applied, but its response is lost. The SDK retries the
// delete, and no message is delivered twice.
func ExampleServer() {
	server := awstest.New()
	client := sqs.NewFromConfig(aws.Config{
		Region:       "us-east-1",
		Credentials:  credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient:   server.Client(),
		BaseEndpoint: aws.String("http://aws.invalid"),
	})
	ctx := context.Background()
	queue, err := client.CreateQueue(ctx, &sqs.CreateQueueInput{QueueName: aws.String("orders")})
	if err != nil {
		fmt.Println(err)
		return
	}
	for _, body := range []string{"refund 1", "refund 2"} {
		_, err := client.SendMessage(ctx, &sqs.SendMessageInput{QueueUrl: queue.QueueUrl, MessageBody: &body})
		if err != nil {
			fmt.Println(err)
			return
		}
	}
	server.Inject(awstest.DropResponse("DeleteMessage").Once())
	work(ctx, client, *queue.QueueUrl, func(body string) { fmt.Println("handled", body) })
	fmt.Println(len(server.Messages("orders")), "messages left,", server.CallCount("DeleteMessage"), "deletes")
	// Output:
	// handled refund 1
	// handled refund 2
	// 0 messages left, 3 deletes
}

// Other processes reach the server over a socket, with any SDK. The test can then inspect their items and messages.
func ExampleServer_Listen() {
	server := awstest.New()
	listener, err := server.Listen("127.0.0.1:0")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer func() { _ = listener.Close() }()
	client := dynamodb.NewFromConfig(aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		BaseEndpoint: aws.String(listener.URL()), // pass this to another process as AWS_ENDPOINT_URL
	})
	if err := makeTable(context.Background(), client, "claims"); err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(server.Items("claims") != nil)
	// Output: true
}

// work stands in for the program under test. It handles messages until the queue is empty.
func work(ctx context.Context, client *sqs.Client, queue string, handle func(body string)) {
	for {
		out, err := client.ReceiveMessage(ctx, &sqs.ReceiveMessageInput{QueueUrl: &queue, MaxNumberOfMessages: 10})
		if err != nil || len(out.Messages) == 0 {
			return
		}
		for _, m := range out.Messages {
			handle(*m.Body)
			_, err := client.DeleteMessage(ctx,
				&sqs.DeleteMessageInput{QueueUrl: &queue, ReceiptHandle: m.ReceiptHandle})
			if err != nil {
				return
			}
		}
	}
}

// A handler outlasts the 30-second visibility timeout, so its message is handled twice. In fake time, the wait is
// instant.
func TestSlowHandlerCausesRedeliveryInFakeTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t) // must be created inside the bubble
		queue := h.queue("orders", "VisibilityTimeout", "30")
		h.send(queue, "refund")
		var mu sync.Mutex // Fake time orders the two handlers but does not synchronize them.
		var handled []string
		handle := func(body string) {
			mu.Lock()
			defer mu.Unlock()
			handled = append(handled, body)
		}
		slow := func(body string) {
			time.Sleep(31 * time.Second)
			handle(body)
		}
		var first sync.WaitGroup
		first.Go(func() { work(t.Context(), h.sqs, queue, slow) })
		time.Sleep(30 * time.Second)
		work(t.Context(), h.sqs, queue, handle)
		first.Wait()
		if got := strings.Join(handled, ", "); got != "refund, refund" {
			t.Errorf("handled %s, want the refund twice", got)
		}
	})
}
