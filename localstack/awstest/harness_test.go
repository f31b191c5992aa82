package awstest_test

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	ddbtypes "github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/aws/smithy-go"

	"github.com/claimonce/claimonce/localstack/awstest"
)

// harness bundles a server with SDK clients for it. Its helpers either return an API error or fail the test.
type harness struct {
	*testing.T

	server *awstest.Server
	cfg    aws.Config
	sqs    *sqs.Client
	dynamo *dynamodb.Client
}

func newHarness(t *testing.T) *harness {
	t.Helper()
	server := awstest.New()
	return harnessOf(t, server, configOf(server))
}

func configOf(server *awstest.Server) aws.Config {
	return aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: server.Client(), BaseEndpoint: aws.String("http://aws.invalid"),
	}
}

func harnessOf(t *testing.T, server *awstest.Server, cfg aws.Config) *harness {
	t.Helper()
	return &harness{t, server, cfg, sqs.NewFromConfig(cfg), dynamodb.NewFromConfig(cfg)}
}

// bubble runs f as a parallel test in a synctest bubble, where time is fake.
func bubble(t *testing.T, f func(h *harness)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { f(newHarness(t)) })
}

// pairs builds a map from alternating keys and values.
func pairs(list ...string) map[string]string {
	m := map[string]string{}
	for i := 0; i < len(list); i += 2 {
		m[list[i]] = list[i+1]
	}
	return m
}

func (h *harness) queue(name string, attributes ...string) (url string) {
	h.Helper()
	out, err := h.sqs.CreateQueue(h.Context(),
		&sqs.CreateQueueInput{QueueName: &name, Attributes: pairs(attributes...)})
	if err != nil {
		h.Fatalf("CreateQueue %s %v: %v", name, attributes, err)
	}
	return *out.QueueUrl
}

// attributes returns the named queue attributes, or all of them if no names are given.
func (h *harness) attributes(url string, names ...types.QueueAttributeName) map[string]string {
	h.Helper()
	if len(names) == 0 {
		names = []types.QueueAttributeName{types.QueueAttributeNameAll}
	}
	out, err := h.sqs.GetQueueAttributes(h.Context(),
		&sqs.GetQueueAttributesInput{QueueUrl: &url, AttributeNames: names})
	if err != nil {
		h.Fatalf("GetQueueAttributes %v: %v", names, err)
	}
	return out.Attributes
}

func (h *harness) setAttributes(url string, attributes ...string) error {
	_, err := h.sqs.SetQueueAttributes(h.Context(),
		&sqs.SetQueueAttributesInput{QueueUrl: &url, Attributes: pairs(attributes...)})
	return err
}

func (h *harness) arn(url string) string {
	h.Helper()
	return h.attributes(url, types.QueueAttributeNameQueueArn)["QueueArn"]
}

// counts returns the queue's message counts in the form "visible/in flight/delayed".
func (h *harness) counts(url string) string {
	h.Helper()
	a := h.attributes(url)
	const prefix = "ApproximateNumberOfMessages"
	return a[prefix] + "/" + a[prefix+"NotVisible"] + "/" + a[prefix+"Delayed"]
}

func (h *harness) wantCounts(url, want string) {
	h.Helper()
	if got := h.counts(url); got != want {
		h.Errorf("got %s messages visible/in flight/delayed, want %s", got, want)
	}
}

func (h *harness) trySend(url, body string, change ...func(*sqs.SendMessageInput)) (*sqs.SendMessageOutput, error) {
	in := &sqs.SendMessageInput{QueueUrl: &url, MessageBody: &body}
	for _, f := range change {
		f(in)
	}
	return h.sqs.SendMessage(h.Context(), in)
}

func (h *harness) send(url, body string, change ...func(*sqs.SendMessageInput)) *sqs.SendMessageOutput {
	h.Helper()
	out, err := h.trySend(url, body, change...)
	if err != nil {
		h.Fatalf("SendMessage %q: %v", body, err)
	}
	return out
}

type receiveOpt = func(*sqs.ReceiveMessageInput)

func atMost(n int32) receiveOpt {
	return func(in *sqs.ReceiveMessageInput) { in.MaxNumberOfMessages = n }
}

func longPoll(seconds int32) receiveOpt {
	return func(in *sqs.ReceiveMessageInput) { in.WaitTimeSeconds = seconds }
}

func hiddenFor(seconds int32) receiveOpt {
	return func(in *sqs.ReceiveMessageInput) { in.VisibilityTimeout = seconds }
}

// tryReceive receives up to ten messages with all their attributes, unless the options in change override that.
func (h *harness) tryReceive(ctx context.Context, url string, change ...receiveOpt) ([]types.Message, error) {
	in := &sqs.ReceiveMessageInput{
		QueueUrl: &url, MaxNumberOfMessages: 10, MessageAttributeNames: []string{"All"},
		MessageSystemAttributeNames: []types.MessageSystemAttributeName{types.MessageSystemAttributeNameAll},
	}
	for _, f := range change {
		f(in)
	}
	out, err := h.sqs.ReceiveMessage(ctx, in)
	if err != nil {
		return nil, err
	}
	return out.Messages, nil
}

func (h *harness) receive(url string, change ...receiveOpt) []types.Message {
	h.Helper()
	got, err := h.tryReceive(h.Context(), url, change...)
	if err != nil {
		h.Fatalf("ReceiveMessage: %v", err)
	}
	return got
}

// one receives exactly one message.
func (h *harness) one(url string, change ...receiveOpt) types.Message {
	h.Helper()
	got := h.receive(url, change...)
	if len(got) != 1 {
		h.Fatalf("got messages %q, want one", bodies(got))
	}
	return got[0]
}

func (h *harness) wantBodies(got []types.Message, want ...string) {
	h.Helper()
	if fmt.Sprint(bodies(got)) != fmt.Sprint(want) {
		h.Errorf("got messages %q, want %q", bodies(got), want)
	}
}

func bodies(list []types.Message) []string {
	var out []string
	for _, m := range list {
		out = append(out, *m.Body)
	}
	return out
}

func receiveCount(m types.Message) int {
	n, _ := strconv.Atoi(m.Attributes["ApproximateReceiveCount"])
	return n
}

func (h *harness) delete(url string, handle *string) error {
	_, err := h.sqs.DeleteMessage(h.Context(), &sqs.DeleteMessageInput{QueueUrl: &url, ReceiptHandle: handle})
	return err
}

func (h *harness) hide(url string, handle *string, seconds int32) error {
	_, err := h.sqs.ChangeMessageVisibility(h.Context(), &sqs.ChangeMessageVisibilityInput{
		QueueUrl: &url, ReceiptHandle: handle, VisibilityTimeout: seconds,
	})
	return err
}

func (h *harness) must(err error) {
	h.Helper()
	if err != nil {
		h.Fatal(err)
	}
}

// table creates a table with a string partition key named pk.
func (h *harness) table(name string) {
	h.Helper()
	_, err := h.dynamo.CreateTable(h.Context(), &dynamodb.CreateTableInput{
		TableName: &name, BillingMode: ddbtypes.BillingModePayPerRequest,
		AttributeDefinitions: []ddbtypes.AttributeDefinition{
			{AttributeName: aws.String("pk"), AttributeType: ddbtypes.ScalarAttributeTypeS},
		},
		KeySchema: []ddbtypes.KeySchemaElement{
			{AttributeName: aws.String("pk"), KeyType: ddbtypes.KeyTypeHash},
		},
	})
	h.must(err)
}

func item(pk string) map[string]ddbtypes.AttributeValue {
	return map[string]ddbtypes.AttributeValue{"pk": &ddbtypes.AttributeValueMemberS{Value: pk}}
}

func (h *harness) put(ctx context.Context, table, pk string) error {
	_, err := h.dynamo.PutItem(ctx, &dynamodb.PutItemInput{TableName: &table, Item: item(pk)})
	return err
}

func (h *harness) has(table, pk string, consistent bool) bool {
	h.Helper()
	out, err := h.dynamo.GetItem(h.Context(), &dynamodb.GetItemInput{
		TableName: &table, Key: item(pk), ConsistentRead: &consistent,
	})
	h.must(err)
	return out.Item != nil
}

// queueName returns the last path segment of a queue URL.
func queueName(url string) string { return url[strings.LastIndexByte(url, '/')+1:] }

// wantErrType checks that err wraps an SDK error of type E.
func wantErrType[E error](t *testing.T, err error) {
	t.Helper()
	if _, ok := errors.AsType[E](err); !ok {
		var want E
		t.Errorf("got error %T %v, want a %T", err, err, want)
	}
}

// wantErrCode checks that err is an API error with the given code and that its text contains message.
func wantErrCode(t *testing.T, err error, code, message string) {
	t.Helper()
	e, ok := errors.AsType[smithy.APIError](err)
	if !ok || e.ErrorCode() != code || !strings.Contains(e.ErrorMessage(), message) {
		t.Errorf("got error %v, want %s: …%s…", err, code, message)
	}
}

func md5Of(s string) string {
	sum := md5.Sum([]byte(s))
	return hex.EncodeToString(sum[:])
}
