package dynamo_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/awstest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/storetest"
)

// opener opens the store for one more worker each time.
func (e env) opener(t *testing.T, cfg dynamo.Config) func() (dedupe.Store, error) {
	t.Helper()
	return func() (dedupe.Store, error) { return newStore(t, e.client, e.table, cfg) }
}

// dropResult removes the item that the record points to.
func (e env) dropResult(ctx context.Context, key dedupe.Key) error {
	out, err := e.client.GetItem(ctx, &dynamodb.GetItemInput{
		TableName: &e.table, ConsistentRead: aws.Bool(true), Key: idOf(key.StoreID()),
	})
	if err != nil {
		return err
	}
	_, part, err := dynamo.Decode(key, out.Item)
	if err != nil || part == "" {
		return fmt.Errorf("the record points to no result apart: %w", err)
	}
	_, err = e.client.DeleteItem(ctx, &dynamodb.DeleteItemInput{TableName: &e.table, Key: idOf(part)})
	return err
}

func idOf(id string) dynamo.Item { return dynamo.Item{"id": &types.AttributeValueMemberS{Value: id}} }

// Reads that are not consistent are old here, by more than passes between a write and the look at it.
func TestStoreKeepsTheContract(t *testing.T) {
	t.Parallel()
	wantContractKept(t, dynamo.Config{})
}

func wantContractKept(t *testing.T, cfg dynamo.Config) {
	t.Helper()
	server := awstest.New(awstest.Config{})
	server.StaleReads(300 * time.Millisecond)
	e := newEnv(t, clientOf(server))
	storetest.Run(t, storetest.Rig{Open: e.opener(t, cfg), DropResult: e.dropResult})
}
