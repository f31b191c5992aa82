package main

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/examples/internal/exampletest"
)

// A duplicate that comes when the record has expired is refused by the entry's own condition, and the balance
// stays.
func TestOldDuplicateIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const window = 24 * time.Hour
		rig := exampletest.New(t, dedupe.Config{Transactional: true, Window: window})
		key := dedupe.Key{Operation: operation, ID: "entry-1"}
		do := func() (dedupe.Reply[Booked], error) {
			req := Entry{Account: "acc-1", Reference: "inv-1", Amount: "12.50"}
			return dedupe.Do(t.Context(), rig.Ledger, key, []byte("{}"), dedupe.AtLeastOnce(),
				func(ctx context.Context, op *dedupe.Operation) (Booked, error) {
					return books{table: exampletest.OwnTable}.book(ctx, op, req)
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
		out, err := rig.DynamoDB.GetItem(t.Context(), &dynamodb.GetItemInput{
			TableName: aws.String(exampletest.OwnTable),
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
