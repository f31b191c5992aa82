package main

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/awstest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/examples/internal/rows"
	"github.com/claimonce/claimonce/internal/psp"
	"github.com/claimonce/claimonce/internal/stage"
	"github.com/claimonce/claimonce/store/dynamo"
)

// S35: a duplicate that comes when the record has expired is found by the application's own row, under both keys, and
// this provider would pay again.
func TestS35_OldDuplicateIsFound(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client := dynamodb.NewFromConfig(aws.Config{
			Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
			HTTPClient: awstest.New(awstest.Config{}).Client(), BaseEndpoint: aws.String("http://embedded.invalid"),
		})
		if _, err := dynamo.Setup(t.Context(), client, "records"); err != nil {
			t.Fatal(err)
		}
		if err := stage.MakeTable(t.Context(), client, "entries"); err != nil {
			t.Fatal(err)
		}
		store, err := dynamo.New(client, "records", dynamo.Config{})
		if err != nil {
			t.Fatal(err)
		}
		bank, err := psp.Open(psp.Config{Kind: psp.Plain})
		if err != nil {
			t.Fatal(err)
		}
		const window = 24 * time.Hour
		ledger, err := dedupe.NewLedger(store, dedupe.Config{OnAbandoned: dedupe.RerunUnlessBegun, Window: window})
		if err != nil {
			t.Fatal(err)
		}
		key := dedupe.Key{Operation: operation, ID: "order-1"}
		work := refunds{
			provider: psp.NewClient("http://provider.invalid", time.Second, psp.Wire(bank)),
			rows:     rows.Table[Receipt]{Client: client, Name: "entries"},
		}
		do := func() dedupe.Reply[Receipt] {
			t.Helper()
			req := Refund{Reference: "inv-1", Amount: "12.50", Currency: "EUR"}
			got, err := dedupe.Do(t.Context(), ledger, key, []byte("{}"),
				func(ctx context.Context, op *dedupe.Operation) (Receipt, error) {
					return work.handle(ctx, op, req)
				})
			if err != nil {
				t.Fatal(err)
			}
			return got
		}
		first := do()
		if within := do(); !within.Replayed {
			t.Error("within the window, the duplicate is not answered from its record")
		}
		time.Sleep(2 * window)
		old := do()
		if old.Replayed || old.Value != first.Value {
			t.Errorf("the old duplicate got %+v, replayed %v; want %+v, from the row alone",
				old.Value, old.Replayed, first.Value)
		}
		paid := bank.Ledger()
		if len(paid) != 1 {
			t.Fatalf("%d charges, want 1", len(paid))
		}
		row, found, err := work.rows.Find(t.Context(), key)
		if err != nil || !found || row.Key != key.ID || row.ProviderKey != paid[0].Key {
			t.Errorf("the row is %+v, %v, %v; want both keys, %s and %s", row, found, err, key.ID, paid[0].Key)
		}
	})
}
