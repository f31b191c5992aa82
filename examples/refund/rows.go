package main

import (
	"context"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
)

// rows is the application's own table, with one row per refund. Rows never expire, so they reveal a duplicate even
// after its record has expired.
type rows struct {
	client *dynamodb.Client
	table  string
}

// add writes the row. It is idempotent.
func (r rows) add(ctx context.Context, key dedupe.Key, got Receipt) error {
	_, err := r.client.PutItem(ctx, &dynamodb.PutItemInput{TableName: &r.table, Item: map[string]types.AttributeValue{
		"id": text(rowID(key)), "refund_id": text(got.Refund),
		"idempotency_key": text(got.Key), "provider_key": text(got.ProviderKey),
	}})
	return err
}

// find returns the operation's row, if it has one.
func (r rows) find(ctx context.Context, key dedupe.Key) (got Receipt, found bool, err error) {
	out, err := r.client.GetItem(ctx, &dynamodb.GetItemInput{
		TableName: &r.table, ConsistentRead: aws.Bool(true),
		Key: map[string]types.AttributeValue{"id": text(rowID(key))},
	})
	if err != nil || len(out.Item) == 0 {
		return Receipt{}, false, err
	}
	return Receipt{
		Refund:      read(out.Item["refund_id"]),
		Key:         read(out.Item["idempotency_key"]),
		ProviderKey: read(out.Item["provider_key"]),
	}, true, nil
}

func rowID(key dedupe.Key) string { return "refund#" + key.StoreID() }

func text(s string) types.AttributeValue { return &types.AttributeValueMemberS{Value: s} }

func read(v types.AttributeValue) string {
	if s, ok := v.(*types.AttributeValueMemberS); ok {
		return s.Value
	}
	return ""
}
