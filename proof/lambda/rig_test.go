//go:build kill

package lambda_test

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/sqsclient"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// timeout is the function's, in seconds. The visibility timeout is the same, which is the least that AWS allows.
const timeout = 15

type object = map[string]any

// A rig has a queue, its dead-letter queue and a table on ministack, and a bank.
type rig struct {
	*testing.T

	endpoint, name    string
	url, arn, deadURL string
	fifo              bool
	log               string // the path of the function's output
	queues            *sqs.Client
	records           *dynamo.Store
	bank              *bank
}

func newRig(t *testing.T, fifo bool) *rig {
	t.Helper()
	r := &rig{
		T: t, endpoint: need(t, "CLAIMONCE_LAMBDA_ENDPOINT"), name: "refunds-" + rand.Text(), fifo: fifo,
		log: filepath.Join(t.TempDir(), "log"), bank: newBank(t),
	}
	cfg := aws.Config{
		Region: "us-east-1", BaseEndpoint: &r.endpoint,
		Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
	}
	tables := dynamodb.NewFromConfig(cfg)
	must(dynamo.Setup(t.Context(), tables, r.name))
	r.queues, r.records = sqs.NewFromConfig(cfg), must(dynamo.New(tables, r.name, dynamo.Config{}))
	r.deadURL, r.arn = r.createQueue(r.name+"-dlq", map[string]string{})
	r.url, r.arn = r.createQueue(r.name, map[string]string{
		"VisibilityTimeout": strconv.Itoa(timeout),
		"RedrivePolicy":     `{"maxReceiveCount":100,"deadLetterTargetArn":"` + r.arn + `"}`,
	})
	t.Cleanup(func() {
		if text, _ := os.ReadFile(r.log); t.Failed() || testing.Verbose() {
			t.Logf("the function's output:\n%s", text)
		}
	})
	return r
}

func need(t *testing.T, variable string) string {
	t.Helper()
	if os.Getenv(variable) == "" {
		t.Fatalf("%s is not set: run make lambda", variable)
	}
	return os.Getenv(variable)
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (r *rig) createQueue(name string, attributes map[string]string) (url, arn string) {
	if r.fifo {
		name, attributes["FifoQueue"] = name+".fifo", "true"
	}
	in := &sqs.CreateQueueInput{QueueName: &name, Attributes: attributes}
	url = *must(r.queues.CreateQueue(r.Context(), in)).QueueUrl
	return url, must(sqsclient.GetAttributes(r.Context(), r.queues, url))["QueueArn"]
}

// bootstrap is the function's program. The shell becomes the example, so $$ is the example's process id.
func (r *rig) bootstrap() string {
	return fmt.Sprintf(`#!/bin/sh
export DEMO=1 BANK_URL=%s/$$ QUEUE_URL=%s CLAIMONCE_TABLE=%s AWS_ENDPOINT_URL=%s
exec %q >>%q 2>&1
`, r.bank.url, r.url, r.name, r.endpoint, need(r.T, "CLAIMONCE_LAMBDA_EXAMPLE"), r.log)
}

// send makes one call, so that the orders arrive in one batch. Each order is its own key.
func (r *rig) send(orders ...string) {
	in := &sqs.SendMessageBatchInput{QueueUrl: &r.url}
	for i, order := range orders {
		m := types.SendMessageBatchRequestEntry{
			Id: new(strconv.Itoa(i)), MessageBody: new(fmt.Sprintf(`{"order":%q,"cents":4200}`, order)),
			MessageAttributes: map[string]types.MessageAttributeValue{
				queue.DefaultKeyAttribute: {DataType: new("String"), StringValue: &order},
			},
		}
		if r.fifo {
			m.MessageGroupId, m.MessageDeduplicationId = new("all"), new(rand.Text())
		}
		in.Entries = append(in.Entries, m)
	}
	must(r.queues.SendMessageBatch(r.Context(), in))
}

func (r *rig) receive(url string) []types.Message {
	return must(r.queues.ReceiveMessage(r.Context(), &sqs.ReceiveMessageInput{
		QueueUrl: &url, MaxNumberOfMessages: 10, MessageAttributeNames: []string{"All"},
		MessageSystemAttributeNames: []types.MessageSystemAttributeName{"All"},
	})).Messages
}

func (r *rig) isEmpty() bool {
	a := must(sqsclient.GetAttributes(r.Context(), r.queues, r.url))
	return a.Int("ApproximateNumberOfMessages")+a.Int("ApproximateNumberOfMessagesNotVisible") == 0
}

// deadLetters returns each key once.
func (r *rig) deadLetters() (keys []string) {
	for _, m := range r.receive(r.deadURL) {
		keys = append(keys, aws.ToString(m.MessageAttributes[queue.DefaultKeyAttribute].StringValue))
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

func (r *rig) state(order string) store.State {
	return must(r.records.Load(r.Context(), store.Key{Operation: "refund", ID: order})).State
}

func (r *rig) until(what string, done func() bool) {
	began := time.Now()
	for !done() {
		if time.Since(began) > 3*time.Minute {
			r.Fatalf("waited in vain for %s; the bank has paid %q", what, r.bank.paid())
		}
		retry.Sleep(r.Context(), 500*time.Millisecond)
	}
	r.Logf("waited %v for %s", time.Since(began).Round(time.Second), what)
}
