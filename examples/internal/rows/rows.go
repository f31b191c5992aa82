// Package rows stands in for an application's own database, with one row per operation. Rows never expire, so they
// reveal a duplicate even after its record has expired.
package rows

import (
	"context"
	"encoding/json"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
)

// A Table keeps rows in DynamoDB. R must be a struct of strings, whose JSON names become the attributes' names.
type Table[R any] struct {
	Client *dynamodb.Client
	Name   string
}

// Open returns the table at the endpoint that the AWS SDK's environment names.
func Open[R any](ctx context.Context, name string) (Table[R], error) {
	env, err := config.LoadDefaultConfig(ctx)
	if err != nil {
		return Table[R]{}, err
	}
	return Table[R]{dynamodb.NewFromConfig(env), name}, nil
}

// Add writes the operation's row. It is idempotent.
func (t Table[R]) Add(ctx context.Context, key dedupe.Key, row R) error {
	fields, err := viaJSON[map[string]string](row)
	if err != nil {
		return err
	}
	item := primaryKey(key)
	for name, value := range fields {
		item[name] = &types.AttributeValueMemberS{Value: value}
	}
	_, err = t.Client.PutItem(ctx, &dynamodb.PutItemInput{TableName: &t.Name, Item: item})
	return err
}

// Find returns the operation's row, if it has one.
func (t Table[R]) Find(ctx context.Context, key dedupe.Key) (row R, found bool, err error) {
	out, err := t.Client.GetItem(ctx, &dynamodb.GetItemInput{
		TableName: &t.Name, Key: primaryKey(key), ConsistentRead: aws.Bool(true),
	})
	if err != nil || len(out.Item) == 0 {
		return row, false, err
	}
	fields := map[string]string{}
	for name, value := range out.Item {
		if s, ok := value.(*types.AttributeValueMemberS); ok {
			fields[name] = s.Value
		}
	}
	row, err = viaJSON[R](fields)
	return row, true, err
}

func primaryKey(key dedupe.Key) map[string]types.AttributeValue {
	id := key.Operation + "#" + key.StoreID()
	return map[string]types.AttributeValue{"id": &types.AttributeValueMemberS{Value: id}}
}

func viaJSON[T any](from any) (to T, err error) {
	data, err := json.Marshal(from)
	if err == nil {
		err = json.Unmarshal(data, &to)
	}
	return to, err
}
