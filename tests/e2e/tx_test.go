package e2e_test

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	ddb "github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// The handler's only side effect is a write in the transaction that completes the record. The write is applied once, no
// matter how many responses are lost.
func TestTxIsAppliedOnceWhenResponsesAreLost(t *testing.T) {
	for _, lost := range []int{0, 1, 4, 10} {
		withAWS(t, func(t *testing.T, h *harness) {
			h.Config.Dedupe.Transactional = true
			h.aws.makeBalancesTable()
			h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
				return "booked", creditBalance(op)
			}
			drop := awstest.DropResponse("TransactWriteItems")
			drop.Times = lost
			if lost > 0 {
				h.aws.server.Inject(drop)
			}
			h.aws.sendKeyed("k", `{"amount":1}`)
			h.aws.sendKeyed("k", `{"amount":1}`)
			h.RunWorkerFor(5 * time.Minute)
			h.WantRuns("k", 1)
			h.aws.wantState(keyOf("k"), store.StateCompleted)
			h.aws.wantBalance("7")
			h.aws.wantEmpty()
		})
	}
}

// balancesTable is the name of the application table that the handler updates in its transaction.
const balancesTable = "balances"

func (c *fakeAWS) makeBalancesTable() {
	c.t.Helper()
	_, err := c.dynamo.CreateTable(c.t.Context(), &dynamodb.CreateTableInput{
		TableName: aws.String(balancesTable), BillingMode: ddb.BillingModePayPerRequest,
		KeySchema: []ddb.KeySchemaElement{{AttributeName: aws.String("id"), KeyType: ddb.KeyTypeHash}},
		AttributeDefinitions: []ddb.AttributeDefinition{
			{AttributeName: aws.String("id"), AttributeType: ddb.ScalarAttributeTypeS},
		},
	})
	if err != nil {
		c.t.Fatal(err)
	}
}

func entryKey() map[string]ddb.AttributeValue {
	return map[string]ddb.AttributeValue{"id": &ddb.AttributeValueMemberS{Value: "anna"}}
}

// creditBalance adds 7 to anna's balance in the transaction that completes op.
func creditBalance(op *dedupe.Operation) error {
	return dynamo.Tx(op, ddb.TransactWriteItem{Update: &ddb.Update{
		TableName: aws.String(balancesTable), Key: entryKey(), UpdateExpression: aws.String("ADD amount :n"),
		ExpressionAttributeValues: map[string]ddb.AttributeValue{":n": &ddb.AttributeValueMemberN{Value: "7"}},
	}})
}

func (c *fakeAWS) wantBalance(want string) {
	c.t.Helper()
	out, err := c.dynamo.GetItem(c.t.Context(), &dynamodb.GetItemInput{
		TableName: aws.String(balancesTable), Key: entryKey(), ConsistentRead: aws.Bool(true),
	})
	if err != nil {
		c.t.Fatal(err)
	}
	got := "0"
	if n, ok := out.Item["amount"].(*ddb.AttributeValueMemberN); ok {
		got = n.Value
	}
	if got != want {
		c.t.Errorf("the balance is %s, want %s", got, want)
	}
}

// crashOnTxClient is an HTTP client that simulates a worker crashing as it sends its first transaction. The worker gets
// no responses from then on, but the transaction may still reach DynamoDB.
type crashOnTxClient struct {
	breakableConn
	lands  bool          // whether the transaction reaches DynamoDB
	after  time.Duration // how long the transaction takes to arrive
	once   sync.Once
	landed sync.WaitGroup
}

func (d *crashOnTxClient) Do(r *http.Request) (*http.Response, error) {
	if strings.HasSuffix(r.Header.Get("X-Amz-Target"), ".TransactWriteItems") {
		d.once.Do(func() {
			d.disconnect()
			if d.lands {
				d.land(r)
			}
		})
	}
	return d.breakableConn.Do(r)
}

func (d *crashOnTxClient) land(r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	late := r.Clone(context.WithoutCancel(r.Context()))
	late.Body = io.NopCloser(bytes.NewReader(body))
	send := func() {
		if d.after > 0 {
			<-time.After(d.after)
		}
		if resp, err := d.base.Do(late); err == nil {
			_ = resp.Body.Close()
		}
	}
	if d.after == 0 {
		send()
		return
	}
	d.landed.Go(send)
}

// startCrashingOnTx starts a worker that uses d as its HTTP client.
func (h *harness) startCrashingOnTx(d *crashOnTxClient) *worker {
	h.T.Helper()
	c := h.aws
	defer func() { h.aws = c }()
	d.base, d.cut = c.server.Client(), make(chan struct{})
	own := *c
	own.useHTTPClient(d)
	h.aws = &own
	return h.StartWorker()
}

// A worker is killed after its handler returns, while it is committing. The balance must be updated exactly once,
// whether the transaction is lost, commits without the worker's knowledge, or arrives during or after another worker's
// run.
func TestTxIsAppliedOnceWhenWorkerIsKilled(t *testing.T) {
	for name, c := range map[string]struct {
		lands bool
		after time.Duration
		runs  int
	}{
		"transaction is lost":         {false, 0, 2},
		"arrives immediately":         {true, 0, 1},
		"arrives during the next run": {true, 4 * time.Minute, 2},
		"arrives after the next run":  {true, 15 * time.Minute, 2},
	} {
		t.Run(name, func(t *testing.T) {
			withAWS(t, func(t *testing.T, h *harness) {
				h.aws.makeBalancesTable()
				h.Config.Dedupe.Transactional = true
				h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
					if h.RunCount("k") > 1 {
						if err := wait(ctx, 5*time.Minute); err != nil {
							return "", err
						}
					}
					return "booked", creditBalance(op)
				}
				h.aws.sendKeyed("k", `{"amount":1}`)
				d := &crashOnTxClient{lands: c.lands, after: c.after}
				dead := h.startCrashingOnTx(d)
				elapse(5 * time.Second)
				dead.Cancel()
				defer func() { t.Logf("the killed worker exited with %v", <-dead.Done) }()
				w := h.StartWorker()
				elapse(20 * time.Minute)
				d.landed.Wait()
				h.aws.sendKeyed("k", `{"amount":1}`)
				elapse(time.Minute)
				w.Stop()
				h.WantRuns("k", c.runs)
				h.aws.wantState(keyOf("k"), store.StateCompleted)
				h.aws.wantBalance("7")
				h.aws.wantEmpty()
			})
		})
	}
}
