package pay

import (
	"context"
	"encoding/json"
	"errors"
	"strconv"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
)

// openIndex is a sparse index: only open payouts have its key, open_id.
const openIndex = "open"

// A DynamoTable is a [Table] backed by DynamoDB. It must be in the same account and region as claimonce's records.
type DynamoTable struct {
	Client *dynamodb.Client
	Name   string
	Dedupe *dedupe.Client
}

type item = map[string]types.AttributeValue

// Create creates the table. On AWS, it takes a few seconds to become usable.
func (t DynamoTable) Create(ctx context.Context) error {
	_, err := t.Client.CreateTable(ctx, &dynamodb.CreateTableInput{
		TableName:   &t.Name,
		BillingMode: types.BillingModePayPerRequest,
		AttributeDefinitions: []types.AttributeDefinition{
			{AttributeName: aws.String("id"), AttributeType: types.ScalarAttributeTypeS},
			{AttributeName: aws.String("open_id"), AttributeType: types.ScalarAttributeTypeS},
		},
		KeySchema: []types.KeySchemaElement{{AttributeName: aws.String("id"), KeyType: types.KeyTypeHash}},
		GlobalSecondaryIndexes: []types.GlobalSecondaryIndex{{
			IndexName:  aws.String(openIndex),
			KeySchema:  []types.KeySchemaElement{{AttributeName: aws.String("open_id"), KeyType: types.KeyTypeHash}},
			Projection: &types.Projection{ProjectionType: types.ProjectionTypeKeysOnly},
		}},
	})
	return err
}

// Get implements [Table].
func (t DynamoTable) Get(ctx context.Context, id string) (p Payout, err error) {
	out, err := t.Client.GetItem(ctx, &dynamodb.GetItemInput{
		TableName: &t.Name, Key: item{"id": stringValue(id)}, ConsistentRead: aws.Bool(true),
	})
	if err != nil {
		return p, err
	}
	document, ok := out.Item["payout"].(*types.AttributeValueMemberS)
	if !ok {
		return p, ErrNotFound
	}
	err = json.Unmarshal([]byte(document.Value), &p)
	return p, err
}

// Save implements [Table].
func (t DynamoTable) Save(ctx context.Context, p Payout) error {
	put, err := t.conditionalPut(p, false)
	if err != nil {
		return err
	}
	_, err = t.Client.PutItem(ctx, &dynamodb.PutItemInput{
		TableName: put.TableName, Item: put.Item,
		ConditionExpression: put.ConditionExpression, ExpressionAttributeValues: put.ExpressionAttributeValues,
	})
	if _, ok := errors.AsType[*types.ConditionalCheckFailedException](err); ok {
		return ErrConflict
	}
	return err
}

// SaveAndSend implements [Table].
func (t DynamoTable) SaveAndSend(ctx context.Context, p Payout, key dedupe.Key, message dedupe.OutboxMessage) error {
	put, err := t.conditionalPut(p, p.Version == 0)
	if err != nil {
		return err
	}
	err = dynamo.SendTx(ctx, t.Dedupe, []types.TransactWriteItem{{Put: put}}, key, message)
	if canceled, ok := errors.AsType[*dynamo.CanceledError](err); ok && canceled.Code == "ConditionalCheckFailed" {
		return ErrConflict
	}
	return err
}

func (t DynamoTable) conditionalPut(p Payout, insert bool) (*types.Put, error) {
	expected := p.Version
	p.Version++
	document, err := json.Marshal(p)
	if err != nil {
		return nil, err
	}
	row := item{"id": stringValue(p.PayoutID), "payout": stringValue(string(document))}
	row["version"] = numberValue(p.Version)
	if p.IsOpen() {
		row["open_id"] = row["id"]
	}
	put := &types.Put{TableName: &t.Name, Item: row, ConditionExpression: aws.String("attribute_not_exists(id)")}
	if !insert {
		put.ConditionExpression = aws.String("version = :expected")
		put.ExpressionAttributeValues = item{":expected": numberValue(expected)}
	}
	return put, nil
}

// ListOpen implements [Table]. The index is eventually consistent, but a later poll picks up any payout that it misses.
func (t DynamoTable) ListOpen(ctx context.Context) (ids []string, _ error) {
	scan := &dynamodb.ScanInput{TableName: &t.Name, IndexName: aws.String(openIndex)}
	for pages := dynamodb.NewScanPaginator(t.Client, scan); pages.HasMorePages(); {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return nil, err
		}
		for _, row := range page.Items {
			if id, ok := row["id"].(*types.AttributeValueMemberS); ok {
				ids = append(ids, id.Value)
			}
		}
	}
	return ids, nil
}

func stringValue(s string) types.AttributeValue { return &types.AttributeValueMemberS{Value: s} }

func numberValue(n int) types.AttributeValue {
	return &types.AttributeValueMemberN{Value: strconv.Itoa(n)}
}
