// These tests run a Lambda function through incidents on emulated SQS and DynamoDB, and check which alarms fire.
package lambda_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/tests/internal/alarmtest"
)

func TestMain(m *testing.M) {
	basetest.ReduceGC()
	must(0, os.Setenv("AWS_LAMBDA_FUNCTION_NAME", "claimonce-refunds")) // Metrics are printed only on Lambda.
	must(0, os.Unsetenv("CLAIMONCE_METRICS"))
	m.Run()
}

const (
	queueName   = "refunds"
	deadLetters = "refunds-dlq"
	arnPrefix   = "arn:aws:sqs:us-east-1:000000000000:"
	schedule    = `{"version":"0","detail-type":"Scheduled Event","source":"aws.events","detail":{}}`
)

var errBank = errors.New("injected failure")

type refund struct {
	ID string `json:"id"`
}

type (
	function = func(context.Context, json.RawMessage) error
	hook     = func(ctx context.Context, id string) error
)

// A harness provides a queue, a table and a fake bank that ignores idempotency keys.
type harness struct {
	t      *testing.T
	server *awstest.Server
	client *awssqs.Client
	tables *dynamodb.Client
	url    string
	log    *alarmtest.FunctionLog
	bank   fakebank.Provider

	change        func(*consumer.Config)
	before, after hook // run in the step, before and after the payment
}

func inBubble(t *testing.T, f func(*testing.T, *harness)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		h := &harness{
			t: t, server: awstest.New(), log: alarmtest.NewFunctionLog(t), before: failWith(nil), after: failWith(nil),
		}
		cfg := aws.Config{
			Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
			HTTPClient: h.server.Client(), BaseEndpoint: aws.String("http://aws.invalid"),
		}
		h.client, h.tables = awssqs.NewFromConfig(cfg), dynamodb.NewFromConfig(cfg)
		must(dynamo.Setup(t.Context(), h.tables, "claimonce"))
		h.makeQueue(deadLetters, nil)
		h.url = h.makeQueue(queueName, map[string]string{
			"VisibilityTimeout": "180",
			"RedrivePolicy":     `{"maxReceiveCount":100,"deadLetterTargetArn":"` + arnPrefix + deadLetters + `"}`,
		})
		f(t, h)
	})
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (h *harness) makeQueue(name string, attributes map[string]string) (url string) {
	in := &awssqs.CreateQueueInput{QueueName: &name, Attributes: attributes}
	return *must(h.client.CreateQueue(h.t.Context(), in)).QueueUrl
}

// process simulates a cold start and returns the Lambda handler of the new process.
func (h *harness) process() function {
	cfg := consumer.Config{
		Operation: "refund", Key: consumer.KeyField("/id"), Handler: consumer.Call(h.pay),
		Source:   must(sqs.New(h.client, h.url, sqs.Config{})),
		Store:    must(dynamo.New(h.tables, "claimonce", dynamo.Config{})),
		Recovery: reconcile.Lookup(time.Minute, h.lookup),
		Logger:   slog.New(slog.DiscardHandler),
	}
	h.change(&cfg)
	return h.log.NewFunction(cfg)
}

// addMailRoute makes the function route messages by their type, to either refunds or mail.
func (h *harness) addMailRoute() {
	mail := consumer.Job(func(context.Context, refund) error { return nil })
	h.change = func(c *consumer.Config) {
		c.Routes = []consumer.Route{
			{Operation: "mail", Handler: mail, Recovery: dedupe.AtLeastOnce()},
			{Operation: c.Operation, Handler: c.Handler, Recovery: c.Recovery},
		}
		c.Operation, c.Handler, c.Recovery = "", consumer.Handler{}, dedupe.Recovery{}
		c.RoutingKey = consumer.KeyField("/type")
	}
}

func (h *harness) pay(ctx context.Context, key string, in refund) (string, error) {
	if err := h.before(ctx, in.ID); err != nil {
		return "", err
	}
	must(h.bank.Pay(key, in.ID))
	return "re_" + in.ID, h.after(ctx, in.ID)
}

func (h *harness) lookup(_ context.Context, q reconcile.Query) (string, bool, error) {
	return "re_" + q.OperationKey.ID, h.bank.PaymentCount(q.OperationKey.ID) > 0, nil
}

func failWith(err error) hook {
	return func(context.Context, string) error { return err }
}

func failOnce(id string, err error) hook {
	var first sync.Once
	return func(_ context.Context, got string) (failure error) {
		if got == id {
			first.Do(func() { failure = err })
		}
		return failure
	}
}

func takes(d time.Duration) hook {
	return func(ctx context.Context, _ string) error {
		backoff.Sleep(ctx, d)
		return ctx.Err()
	}
}

// breakTable injects a fault into every call to DynamoDB.
func (h *harness) breakTable(f awstest.Fault) {
	f.Match = func(c awstest.Call) bool {
		return !strings.Contains(c.Operation, "Message") && !strings.Contains(c.Operation, "Queue")
	}
	h.server.Inject(f)
}

func numbered(n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprintf("refund-%04d", i))
	}
	return ids
}

func (h *harness) send(ids ...string) {
	for _, id := range ids {
		h.sendBody(fmt.Sprintf(`{"id":%q}`, id))
	}
}

func (h *harness) sendOfType(name string, ids ...string) {
	for _, id := range ids {
		h.sendBody(fmt.Sprintf(`{"id":%q,"type":%q}`, id, name))
	}
}

func (h *harness) sendBody(body string) {
	must(h.client.SendMessage(h.t.Context(), &awssqs.SendMessageInput{QueueUrl: &h.url, MessageBody: &body}))
}

func (h *harness) invoke(f function, payload string) error {
	ctx, cancel := context.WithTimeout(h.t.Context(), 30*time.Second)
	defer cancel()
	err := f(ctx, json.RawMessage(payload))
	if ctx.Err() != nil {
		h.t.Errorf("the invocation timed out with %v", err)
	}
	return err
}

// deliver simulates one poll by Lambda's event source mapping, which deletes the batch if the invocation succeeds. It
// returns the number of deletions. https://docs.aws.amazon.com/lambda/latest/dg/services-sqs-errorhandling.html
func (h *harness) deliver(f function) (deleted int) {
	batch := must(h.client.ReceiveMessage(h.t.Context(), &awssqs.ReceiveMessageInput{
		QueueUrl: &h.url, MaxNumberOfMessages: 10,
		MessageSystemAttributeNames: []types.MessageSystemAttributeName{"All"},
	})).Messages
	var records []map[string]any
	for _, m := range batch {
		records = append(records, map[string]any{
			"messageId": m.MessageId, "receiptHandle": m.ReceiptHandle, "body": m.Body, "attributes": m.Attributes,
			"eventSource": "aws:sqs", "eventSourceARN": arnPrefix + queueName,
		})
	}
	if h.invoke(f, string(must(json.Marshal(map[string]any{"Records": records})))) != nil {
		return 0
	}
	for _, m := range batch {
		in := &awssqs.DeleteMessageInput{QueueUrl: &h.url, ReceiptHandle: m.ReceiptHandle}
		_, _ = h.client.DeleteMessage(h.t.Context(), in) // The function has already deleted the message.
	}
	return len(batch)
}

// wantPaid checks that exactly the given refunds were paid, that the queue is empty, and that the number of dead
// letters matches.
func (h *harness) wantPaid(wantDead int, ids ...string) {
	h.t.Helper()
	if got := h.bank.PaidReferences(); !slices.Equal(got, ids) {
		h.t.Errorf("got payments %q, want %q", got, ids)
	}
	left, dead := len(h.server.Messages(queueName)), len(h.server.Messages(deadLetters))
	if left != 0 || dead != wantDead {
		h.t.Errorf("got %d messages and %d dead letters, want 0 and %d", left, dead, wantDead)
	}
}
