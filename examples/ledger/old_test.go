package main

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/awstest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/stage"
	"github.com/claimonce/claimonce/store/dynamo"
)

// S35: a duplicate that comes when the record has expired is refused by the entry's own condition, and the balance
// stays.
func TestS35_OldDuplicateIsRefused(t *testing.T) {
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
		const window = 24 * time.Hour
		ledger, err := dedupe.NewLedger(store, dedupe.Config{
			OnAbandoned: dedupe.Rerun, Transactional: true, Window: window,
		})
		if err != nil {
			t.Fatal(err)
		}
		key := dedupe.Key{Operation: operation, ID: "entry-1"}
		do := func() (dedupe.Reply[Booked], error) {
			req := Entry{Account: "acc-1", Reference: "inv-1", Amount: "12.50"}
			return dedupe.Do(t.Context(), ledger, key, []byte("{}"),
				func(ctx context.Context, op *dedupe.Operation) (Booked, error) {
					return books{table: "entries"}.book(ctx, op, req)
				})
		}
		if _, err := do(); err != nil {
			t.Fatal(err)
		}
		if within, err := do(); err != nil || !within.Replayed {
			t.Errorf("within the window, the duplicate got %v, replayed %v; want its record", err, within.Replayed)
		}
		time.Sleep(2 * window)
		if got, err := do(); !errors.Is(err, dedupe.ErrFailed) {
			t.Errorf("the old duplicate got %+v, %v; want a refusal", got, err)
		}
		out, err := client.GetItem(t.Context(), &dynamodb.GetItemInput{
			TableName: aws.String("entries"),
			Key:       map[string]types.AttributeValue{"id": &types.AttributeValueMemberS{Value: "account#acc-1"}},
		})
		if err != nil {
			t.Fatal(err)
		}
		if n, ok := out.Item["balance"].(*types.AttributeValueMemberN); !ok || n.Value != "12.5" {
			t.Errorf("the balance is %+v, want that of one entry", out.Item["balance"])
		}
	})
}
