// Package exampletest holds the set-up and the checks that the examples' tests share.
package exampletest

import (
	"context"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/internal/testkit/stage"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
)

// OwnTable names the application's own table.
const OwnTable = "entries"

// A Rig is a ledger, its DynamoDB and a provider that would pay twice, all in this process.
type Rig struct {
	Ledger   *dedupe.Ledger
	DynamoDB *dynamodb.Client
	Provider *psp.Client

	charges func() []psp.Receipt
}

// New returns a rig with empty tables. It opens no socket, so it works in a synctest bubble.
func New(t *testing.T, cfg dedupe.Config) Rig {
	t.Helper()
	client := dynamodb.NewFromConfig(aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: awstest.New(awstest.Config{}).Client(), BaseEndpoint: aws.String("http://embedded.invalid"),
	})
	if _, err := dynamo.Setup(t.Context(), client, "records"); err != nil {
		t.Fatal(err)
	}
	if err := stage.MakeTable(t.Context(), client, OwnTable); err != nil {
		t.Fatal(err)
	}
	store, err := dynamo.New(client, "records", dynamo.Config{})
	if err != nil {
		t.Fatal(err)
	}
	ledger, err := dedupe.NewLedger(store, cfg)
	if err != nil {
		t.Fatal(err)
	}
	bank, err := psp.Open(psp.Config{Kind: psp.Plain})
	if err != nil {
		t.Fatal(err)
	}
	return Rig{ledger, client, psp.NewClient("http://provider.invalid", time.Second, psp.Wire(bank)), bank.Ledger}
}

// WantPaidOnce runs req twice, calls expire to let the record expire, and runs req again. It wants the first result
// from the last run, and only one charge. It returns the key of that charge.
func WantPaidOnce[T any, R comparable](
	t *testing.T, rig Rig, key dedupe.Key,
	handle func(context.Context, *dedupe.Operation, T) (R, error), req T, expire func(),
) (providerKey string) {
	t.Helper()
	do := func() dedupe.Reply[R] {
		t.Helper()
		got, err := dedupe.Do(t.Context(), rig.Ledger, key, []byte("{}"),
			func(ctx context.Context, op *dedupe.Operation) (R, error) { return handle(ctx, op, req) })
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	first := do()
	if within := do(); !within.Replayed {
		t.Error("within the window, the duplicate is not answered from its record")
	}
	expire()
	old := do()
	if old.Replayed || old.Value != first.Value {
		t.Errorf("the old duplicate got %+v, replayed %v; want %+v, from the row alone",
			old.Value, old.Replayed, first.Value)
	}
	paid := rig.charges()
	if len(paid) != 1 {
		t.Fatalf("%d charges, want 1", len(paid))
	}
	return paid[0].Key
}
