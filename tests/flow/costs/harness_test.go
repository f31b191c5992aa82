package costs_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

const (
	table    = "records"
	ownTable = "entries" // the application's own table

	sourceName = "refund-requests" // stored in unfinished records, so it counts toward their size
)

// A harness provides DynamoDB tables and two SQS queues on an in-process emulator.
type harness struct {
	t              testing.TB
	server         *awstest.Server
	queues         *awssqs.Client
	tables         *dynamodb.Client
	trail          *dynamoaudit.Table
	store          *dynamo.Store
	client         *dedupe.Client
	source         queue.Source
	consumer       *consumer.Consumer
	recovery       dedupe.Recovery
	labels         map[string]string
	standard, fifo string // queue URLs
	send           func(context.Context, store.OutboxBatch) error
}

// inBubble runs f with a new harness inside a synctest bubble, which uses a fake clock.
func inBubble(t *testing.T, f func(t *testing.T, h *harness)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, newHarness(t)) })
}

func newHarness(t testing.TB) *harness {
	t.Helper()
	h := &harness{t: t, server: awstest.New(), recovery: lookup(undecided)}
	cfg := aws.Config{
		Region: "eu-west-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: h.server.Client(), BaseEndpoint: aws.String("http://aws.invalid"),
	}
	h.queues = awssqs.NewFromConfig(cfg)
	h.standard = h.makeQueue("replies", nil)
	h.fifo = h.makeQueue("replies.fifo", map[string]string{"FifoQueue": "true"})
	tables := dynamodb.NewFromConfig(cfg)
	h.tables = tables
	if _, err := tables.CreateTable(t.Context(), &dynamodb.CreateTableInput{
		TableName: aws.String(ownTable), BillingMode: types.BillingModePayPerRequest,
		AttributeDefinitions: []types.AttributeDefinition{
			{AttributeName: aws.String("id"), AttributeType: types.ScalarAttributeTypeS},
		},
		KeySchema: []types.KeySchemaElement{{AttributeName: aws.String("id"), KeyType: types.KeyTypeHash}},
	}); err != nil {
		t.Fatal(err)
	}
	if rep, err := dynamo.Setup(t.Context(), tables, table); err != nil || len(rep.Problems) > 0 {
		t.Fatalf("cannot create the table: %v %q", err, rep.Problems)
	}
	var err error
	h.store, err = dynamo.New(tables, table, dynamo.Config{})
	if err != nil {
		t.Fatal(err)
	}
	sender := sqs.NewSender(sqs.SenderConfig{Client: h.queues})
	h.send = sender.Send
	h.client, err = dedupe.NewClient(h.store, dedupe.Config{
		ReconcileGroup: sourceName,
		Sender: outbox.SendFunc(func(ctx context.Context, batch store.OutboxBatch) error {
			return h.send(ctx, batch)
		}),
	})
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func (h *harness) makeQueue(name string, attributes map[string]string) string {
	h.t.Helper()
	out, err := h.queues.CreateQueue(h.t.Context(), &awssqs.CreateQueueInput{QueueName: &name, Attributes: attributes})
	if err != nil {
		h.t.Fatal(err)
	}
	return aws.ToString(out.QueueUrl)
}

type handler func(context.Context, *dedupe.Operation) (string, error)

// do runs fn as an operation. The key is fixed, so later calls are duplicates or retries of the first.
func (h *harness) do(amount int, fn handler, opts ...dedupe.Option) error {
	h.t.Helper()
	key := dedupe.Key{Tenant: "acme", Operation: "refund", ID: "01JH0000000000000000000000"}
	_, err := dedupe.Do(h.t.Context(), h.client, key, fmt.Appendf(nil, `{"amount":%d}`, amount), h.recovery, fn,
		append(opts, dedupe.Labels(h.labels))...)
	return err
}

// A cost is an amount of DynamoDB and SQS usage, in requests and capacity units.
type cost struct {
	requests           int
	write, read, index float64
	sqs                int
}

func (h *harness) total() cost {
	u, own := h.server.Usage(table), h.server.Usage(ownTable)
	trail := h.server.Usage(auditTable)
	return cost{
		u.Requests + trail.Requests, u.Write + own.Write + trail.Write, u.Read + own.Read + trail.Read, u.IndexWrite,
		h.server.CallCount("SendMessageBatch"),
	}
}

// costOf runs f and returns the cost that it incurred.
func (h *harness) costOf(f func()) cost {
	before := h.total()
	f()
	n := h.total()
	return cost{
		n.requests - before.requests, n.write - before.write,
		n.read - before.read, n.index - before.index, n.sqs - before.sqs,
	}
}

func (c cost) String() string {
	return fmt.Sprintf("| %d | %g | %g | %g | %d |", c.requests, c.write, c.read, c.index, c.sqs)
}
