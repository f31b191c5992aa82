package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

// scratchTable is the run's table, with the schema of store/dynamo.
type scratchTable struct {
	name  string
	ready chan struct{} // closed once the table is active or its creation has failed
	err   error         // set before ready is closed

	firstTTLErr error // the result of DescribeTimeToLive right after the table became active
}

const (
	indexName = "attention"
	attrShard = "attention_shard"
	attrAt    = "attention_at"
)

type dynamoItem = map[string]types.AttributeValue

func stringAttr(v string) types.AttributeValue { return &types.AttributeValueMemberS{Value: v} }

func numberAttr(v string) types.AttributeValue { return &types.AttributeValueMemberN{Value: v} }

func binaryAttr(v []byte) types.AttributeValue {
	return &types.AttributeValueMemberB{Value: v}
}

func createTableInput(name string) *dynamodb.CreateTableInput {
	return &dynamodb.CreateTableInput{
		TableName: &name, BillingMode: types.BillingModePayPerRequest,
		AttributeDefinitions: []types.AttributeDefinition{
			{AttributeName: aws.String("id"), AttributeType: types.ScalarAttributeTypeS},
			{AttributeName: aws.String(attrShard), AttributeType: types.ScalarAttributeTypeS},
			{AttributeName: aws.String(attrAt), AttributeType: types.ScalarAttributeTypeN},
		},
		KeySchema: []types.KeySchemaElement{{AttributeName: aws.String("id"), KeyType: types.KeyTypeHash}},
		GlobalSecondaryIndexes: []types.GlobalSecondaryIndex{{
			IndexName: aws.String(indexName),
			KeySchema: []types.KeySchemaElement{
				{AttributeName: aws.String(attrShard), KeyType: types.KeyTypeHash},
				{AttributeName: aws.String(attrAt), KeyType: types.KeyTypeRange},
			},
			Projection: &types.Projection{ProjectionType: types.ProjectionTypeKeysOnly},
		}},
		Tags: []types.Tag{{Key: aws.String(tagName), Value: aws.String(tagValue)}},
	}
}

// tableTimeout is how long to wait for a new table and its index. They usually take seconds, but can take a minute.
const tableTimeout = 90 * time.Second

func (t *scratchTable) create(ctx context.Context, w *awsEnv) {
	defer close(t.ready)
	w.trackTable(t.name)
	if _, err := w.dynamo.CreateTable(ctx, createTableInput(t.name)); err != nil {
		t.err = fmt.Errorf("the table could not be created: %w", err)
		return
	}
	if err := eventually(ctx, tableTimeout, func() error { return t.checkActive(ctx, w) }); err != nil {
		t.err = fmt.Errorf("the table did not become active: %w", err)
		return
	}
	_, t.firstTTLErr = w.dynamo.DescribeTimeToLive(ctx, &dynamodb.DescribeTimeToLiveInput{TableName: &t.name})
}

func (t *scratchTable) checkActive(ctx context.Context, w *awsEnv) error {
	out, err := w.dynamo.DescribeTable(ctx, &dynamodb.DescribeTableInput{TableName: &t.name})
	if err != nil {
		return err
	}
	if out.Table.TableStatus != types.TableStatusActive {
		return fmt.Errorf("table status is %s", out.Table.TableStatus)
	}
	for _, x := range out.Table.GlobalSecondaryIndexes {
		if x.IndexStatus != types.IndexStatusActive {
			return fmt.Errorf("index %s has status %q", aws.ToString(x.IndexName), x.IndexStatus)
		}
	}
	return nil
}

// awaitTableBeforeCheck wraps c so that it first waits for the table to become active.
func awaitTableBeforeCheck(c checkFunc) checkFunc {
	return func(ctx context.Context, w *awsEnv) error {
		select {
		case <-w.table.ready:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if w.table.err != nil {
			return w.table.err
		}
		return c(ctx, w)
	}
}

func (e *awsEnv) putItem(ctx context.Context, it dynamoItem) error {
	_, err := e.dynamo.PutItem(ctx, &dynamodb.PutItemInput{TableName: &e.table.name, Item: it})
	return err
}

// putItemIf performs a conditional put. Like the store, it requests the conflicting item if the condition fails.
func (e *awsEnv) putItemIf(ctx context.Context, it dynamoItem, condition string, values dynamoItem) error {
	in := &dynamodb.PutItemInput{
		TableName: &e.table.name, Item: it, ConditionExpression: &condition,
		ReturnValuesOnConditionCheckFailure: types.ReturnValuesOnConditionCheckFailureAllOld,
	}
	if len(values) > 0 {
		in.ExpressionAttributeValues = values
	}
	_, err := e.dynamo.PutItem(ctx, in)
	return err
}

func (e *awsEnv) getItem(ctx context.Context, id string) (dynamoItem, error) {
	out, err := e.dynamo.GetItem(ctx, &dynamodb.GetItemInput{
		TableName: &e.table.name, Key: dynamoItem{"id": stringAttr(id)}, ConsistentRead: aws.Bool(true),
	})
	if err != nil {
		return nil, err
	}
	return out.Item, nil
}

// wantConditionFailed checks that err reports a failed condition, and returns the item included in the error.
func wantConditionFailed(what string, err error) (dynamoItem, error) {
	if err == nil {
		return nil, factDisprovedf("%s was accepted", what)
	}
	failed, ok := errors.AsType[*types.ConditionalCheckFailedException](err)
	if !ok {
		return nil, fmt.Errorf("%s: %w", what, err)
	}
	return failed.Item, nil
}

// attrValue returns the value of the named string or number attribute, or "" if there is none.
func attrValue(it dynamoItem, name string) string {
	switch v := it[name].(type) {
	case *types.AttributeValueMemberS:
		return v.Value
	case *types.AttributeValueMemberN:
		return v.Value
	}
	return ""
}

// checkDescribeTable verifies that DescribeTable reports the requested billing mode, keys, index and projection.
func checkDescribeTable(ctx context.Context, w *awsEnv) error {
	out, err := w.dynamo.DescribeTable(ctx, &dynamodb.DescribeTableInput{TableName: &w.table.name})
	if err != nil {
		return err
	}
	t := out.Table
	switch {
	case t.BillingModeSummary == nil || t.BillingModeSummary.BillingMode != types.BillingModePayPerRequest:
		return factDisprovedf("the table's billing mode is %+v, want on-demand", t.BillingModeSummary)
	case len(t.KeySchema) != 1 || aws.ToString(t.KeySchema[0].AttributeName) != "id" ||
		len(t.AttributeDefinitions) != 3:
		return factDisprovedf("unexpected table key schema %+v", t.KeySchema)
	case len(t.GlobalSecondaryIndexes) != 1:
		return factDisprovedf("the table has %d indexes, want 1", len(t.GlobalSecondaryIndexes))
	}
	x := t.GlobalSecondaryIndexes[0]
	if len(x.KeySchema) != 2 || x.Projection == nil || x.Projection.ProjectionType != types.ProjectionTypeKeysOnly {
		return factDisprovedf("the index has key schema %+v with projection %+v", x.KeySchema, x.Projection)
	}
	return nil
}

// checkCreateTableTwice verifies that creating a table that already exists fails with ResourceInUseException.
func checkCreateTableTwice(ctx context.Context, w *awsEnv) error {
	_, err := w.dynamo.CreateTable(ctx, createTableInput(w.table.name))
	if _, ok := errors.AsType[*types.ResourceInUseException](err); ok {
		return nil
	}
	return wantErrorCode("creating a table that already exists", err, "ResourceInUseException")
}

// checkMissingTable verifies that calls on a nonexistent table fail with ResourceNotFoundException.
func checkMissingTable(ctx context.Context, w *awsEnv) error {
	name := w.uniqueName()
	_, described := w.dynamo.DescribeTable(ctx, &dynamodb.DescribeTableInput{TableName: &name})
	_, put := w.dynamo.PutItem(ctx, &dynamodb.PutItemInput{TableName: &name, Item: dynamoItem{"id": stringAttr("x")}})
	for what, err := range map[string]error{"DescribeTable": described, "PutItem": put} {
		if _, ok := errors.AsType[*types.ResourceNotFoundException](err); !ok {
			return wantErrorCode(what+" on a missing table", err, "ResourceNotFoundException")
		}
	}
	return nil
}

// checkDescribeTTL verifies that TTL can be enabled on expires_at, and that DescribeTimeToLive reports this
// immediately.
func checkDescribeTTL(ctx context.Context, w *awsEnv) error {
	before, err := w.dynamo.DescribeTimeToLive(ctx, &dynamodb.DescribeTimeToLiveInput{TableName: &w.table.name})
	if err != nil {
		return err
	}
	if d := before.TimeToLiveDescription; d != nil && d.TimeToLiveStatus != types.TimeToLiveStatusDisabled {
		return factDisprovedf("a new table has TTL status %q, want DISABLED", d.TimeToLiveStatus)
	}
	_, err = w.dynamo.UpdateTimeToLive(ctx, &dynamodb.UpdateTimeToLiveInput{
		TableName: &w.table.name,
		TimeToLiveSpecification: &types.TimeToLiveSpecification{
			AttributeName: aws.String("expires_at"), Enabled: aws.Bool(true),
		},
	})
	if err != nil {
		return err
	}
	after, err := w.dynamo.DescribeTimeToLive(ctx, &dynamodb.DescribeTimeToLiveInput{TableName: &w.table.name})
	if err != nil {
		return err
	}
	d := after.TimeToLiveDescription
	if d == nil || aws.ToString(d.AttributeName) != "expires_at" ||
		(d.TimeToLiveStatus != types.TimeToLiveStatusEnabling && d.TimeToLiveStatus != types.TimeToLiveStatusEnabled) {
		return factDisprovedf("after TTL was enabled, DescribeTimeToLive returned %+v", d)
	}
	return nil
}

// checkDescribeTTLOnceActive verifies that DescribeTimeToLive works as soon as the table is active. A worker that has
// waited for a new table would exit on either of the errors that the call returns before then.
func checkDescribeTTLOnceActive(_ context.Context, w *awsEnv) error {
	err := w.table.firstTTLErr
	if code := errorCode(err); code == "ValidationException" || code == "ResourceNotFoundException" {
		return factDisprovedf("DescribeTimeToLive failed with %s although the table was active", code)
	}
	return err
}

// checkExpiredItemReadable verifies that an expired item can still be read and replaced until TTL deletes it.
func checkExpiredItemReadable(ctx context.Context, w *awsEnv) error {
	id := w.uniqueName()
	it := dynamoItem{
		"id": stringAttr(id), "expires_at": numberAttr(strconv.FormatInt(time.Now().Add(-time.Hour).Unix(), 10)),
	}
	if err := w.putItem(ctx, it); err != nil {
		return err
	}
	got, err := w.getItem(ctx, id)
	if err != nil {
		return err
	}
	if len(got) == 0 {
		return factDisprovedf("an item that expired an hour ago is missing immediately after it was written")
	}
	now := numberAttr(strconv.FormatInt(time.Now().Unix(), 10))
	if err := w.putItemIf(ctx, it, "expires_at <= :t", dynamoItem{":t": now}); err != nil {
		_, e := wantConditionFailed("", err)
		return errors.Join(e, factDisprovedf("a conditional write did not match the expired item"))
	}
	return nil
}
