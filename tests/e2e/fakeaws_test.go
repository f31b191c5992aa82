package e2e_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

const table = "claimonce"

// fakeAWS is an in-process emulation of SQS and DynamoDB that runs on the synctest clock. Workers access it through the
// real adapter, store and AWS SDK.
type fakeAWS struct {
	t      *testing.T
	server *awstest.Server
	cfg    aws.Config
	sqs    *sqs.Client
	dynamo *dynamodb.Client
	queue  string         // URL of the work queue
	dead   string         // URL of the dead-letter queue
	access adapter.Config // SQS adapter config used by every worker
}

// withAWS runs f in a synctest bubble, with a harness backed by an emulated SQS queue and DynamoDB table.
func withAWS(t *testing.T, f func(t *testing.T, h *harness)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		h.aws = newCloud(t, awstest.New(), "work")
		f(t, h)
	})
}

func newCloud(t *testing.T, server *awstest.Server, name string) *fakeAWS {
	t.Helper()
	cfg := aws.Config{
		Region: "eu-west-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: server.Client(), BaseEndpoint: aws.String("http://aws.invalid"),
	}
	c := &fakeAWS{t: t, server: server, cfg: cfg, sqs: sqs.NewFromConfig(cfg), dynamo: dynamodb.NewFromConfig(cfg)}
	c.dead = c.makeQueue(name+"-dead", map[string]string{"MessageRetentionPeriod": "1209600"})
	policy, err := json.Marshal(map[string]any{"deadLetterTargetArn": c.arn(c.dead), "maxReceiveCount": 1000})
	if err != nil {
		t.Fatal(err)
	}
	c.queue = c.makeQueue(name, map[string]string{"VisibilityTimeout": "30", "RedrivePolicy": string(policy)})
	c.makeTable()
	return c
}

// withBreakableConn returns a copy of c that uses its own connection, along with that connection so that the test can
// cut it.
func (c *fakeAWS) withBreakableConn() (*fakeAWS, *breakableConn) {
	p := &breakableConn{base: c.server.Client(), cut: make(chan struct{})}
	own := *c
	own.useHTTPClient(p)
	return &own, p
}

// useHTTPClient replaces the AWS clients with ones that send their requests through conn.
func (c *fakeAWS) useHTTPClient(conn aws.HTTPClient) {
	c.cfg.HTTPClient = conn
	c.sqs, c.dynamo = sqs.NewFromConfig(c.cfg), dynamodb.NewFromConfig(c.cfg)
}

// breakableConn is an HTTP client that can be disconnected. While it is disconnected, all calls fail, including those
// in flight.
type breakableConn struct {
	base *http.Client

	mu  sync.Mutex
	cut chan struct{} // closed while disconnected
}

func (p *breakableConn) disconnected() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cut
}

func (p *breakableConn) disconnect() { close(p.cut) }

func (p *breakableConn) reconnect() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cut = make(chan struct{})
}

func (p *breakableConn) Do(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	out := p.disconnected()
	go func() {
		select {
		case <-out:
			cancel()
		case <-ctx.Done():
		}
	}()
	select {
	case <-out:
		return nil, workertest.ErrInjected
	default:
		return p.base.Do(r.WithContext(ctx)) // The response is fully buffered, so it stays readable after cancel.
	}
}

func (c *fakeAWS) makeQueue(name string, attributes map[string]string) (url string) {
	c.t.Helper()
	out, err := c.sqs.CreateQueue(c.t.Context(), &sqs.CreateQueueInput{QueueName: &name, Attributes: attributes})
	if err != nil {
		c.t.Fatal(err)
	}
	return *out.QueueUrl
}

func (c *fakeAWS) arn(url string) string {
	c.t.Helper()
	out, err := c.sqs.GetQueueAttributes(c.t.Context(), &sqs.GetQueueAttributesInput{
		QueueUrl: &url, AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameQueueArn},
	})
	if err != nil {
		c.t.Fatal(err)
	}
	return out.Attributes["QueueArn"]
}

func (c *fakeAWS) makeTable() {
	c.t.Helper()
	rep, err := dynamo.Setup(c.t.Context(), c.dynamo, table)
	if err != nil || len(rep.Problems) > 0 {
		c.t.Fatalf("failed to create the table: %v %q", err, rep.Problems)
	}
}

func (c *fakeAWS) dropTable() {
	c.t.Helper()
	_, err := c.dynamo.DeleteTable(c.t.Context(), &dynamodb.DeleteTableInput{TableName: aws.String(table)})
	if err != nil {
		c.t.Fatal(err)
	}
}

// source returns a new SQS source for one worker.
func (c *fakeAWS) source() queue.Source {
	c.t.Helper()
	s, err := adapter.New(c.sqs, c.queue, c.access)
	if err != nil {
		c.t.Fatal(err)
	}
	return s
}

func (c *fakeAWS) records() *dynamo.Store {
	c.t.Helper()
	s, err := dynamo.New(c.dynamo, table, dynamo.Config{})
	if err != nil {
		c.t.Fatal(err)
	}
	return s
}

// send sends a message and returns its id.
func (c *fakeAWS) send(body string, attributes map[string]types.MessageAttributeValue) string {
	c.t.Helper()
	out, err := c.sqs.SendMessage(c.t.Context(), &sqs.SendMessageInput{
		QueueUrl: &c.queue, MessageBody: &body, MessageAttributes: attributes,
	})
	if err != nil {
		c.t.Fatal(err)
	}
	return *out.MessageId
}

// sendKeyed sends a message with an idempotency key and returns its id. Extra attributes are given as name-value pairs.
func (c *fakeAWS) sendKeyed(key, body string, pairs ...string) string {
	c.t.Helper()
	attrs := map[string]types.MessageAttributeValue{}
	for p := range slices.Chunk(append([]string{queue.DefaultKeyAttribute, key}, pairs...), 2) {
		attrs[p[0]] = stringValue(p[1])
	}
	return c.send(body, attrs)
}

func stringValue(s string) types.MessageAttributeValue {
	return types.MessageAttributeValue{DataType: aws.String("String"), StringValue: &s}
}

func (c *fakeAWS) left() []awstest.Message        { return c.server.Messages(queueName(c.queue)) }
func (c *fakeAWS) deadLetters() []awstest.Message { return c.server.Messages(queueName(c.dead)) }

func queueName(url string) string {
	for i := len(url) - 1; i >= 0; i-- {
		if url[i] == '/' {
			return url[i+1:]
		}
	}
	return url
}

func (c *fakeAWS) record(key dedupe.Key) store.Record {
	c.t.Helper()
	rec, err := c.records().Load(c.t.Context(), key)
	if err != nil {
		c.t.Fatal(err)
	}
	return rec
}

func (c *fakeAWS) wantState(key dedupe.Key, want store.State) store.Record {
	c.t.Helper()
	rec := c.record(key)
	if rec.State != want {
		c.t.Errorf("record %s is %s, want %s", key.ID, rec.State, want)
	}
	return rec
}

// wantEmpty checks that both the work queue and the dead-letter queue are empty.
func (c *fakeAWS) wantEmpty() {
	c.t.Helper()
	if got := c.left(); len(got) != 0 {
		c.t.Errorf("got %d messages left in the queue, want none; first: %+v", len(got), got[0])
	}
	if got := c.deadLetters(); len(got) != 0 {
		c.t.Errorf("got %d dead letters, want none; first: %+v", len(got), got[0])
	}
}

// wantDead returns the dead letter with the given reason and body, and fails the test if there is none.
func (c *fakeAWS) wantDead(reason, body string) awstest.Message {
	c.t.Helper()
	for _, m := range c.deadLetters() {
		if m.Attributes["Claimonce-Reason"] == reason && m.Body == body {
			return m
		}
	}
	c.t.Errorf("no dead letter with reason %q and body %s among %+v", reason, body, c.deadLetters())
	return awstest.Message{}
}

// setMaxReceives sets maxReceiveCount in the queue's redrive policy.
func (c *fakeAWS) setMaxReceives(n int) {
	c.t.Helper()
	policy, err := json.Marshal(map[string]any{"deadLetterTargetArn": c.arn(c.dead), "maxReceiveCount": n})
	if err != nil {
		c.t.Fatal(err)
	}
	_, err = c.sqs.SetQueueAttributes(c.t.Context(), &sqs.SetQueueAttributesInput{
		QueueUrl: &c.queue, Attributes: map[string]string{"RedrivePolicy": string(policy)},
	})
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *fakeAWS) sendMany(prefix string, n int) {
	for i := range n {
		c.sendKeyed(fmt.Sprint(prefix, i), `{}`)
	}
}
