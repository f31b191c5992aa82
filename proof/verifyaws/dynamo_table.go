package main

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

// tableAsCreated: the description shows billing, keys, index and projection as they were asked for.
func tableAsCreated(ctx context.Context, w *world) error {
	out, err := w.dynamo.DescribeTable(ctx, &dynamodb.DescribeTableInput{TableName: &w.table.name})
	if err != nil {
		return err
	}
	t := out.Table
	switch {
	case t.BillingModeSummary == nil || t.BillingModeSummary.BillingMode != types.BillingModePayPerRequest:
		return seen("the table's billing is %+v, not on demand", t.BillingModeSummary)
	case len(t.KeySchema) != 1 || aws.ToString(t.KeySchema[0].AttributeName) != "id" ||
		len(t.AttributeDefinitions) != 3:
		return seen("the table's key is %+v", t.KeySchema)
	case len(t.GlobalSecondaryIndexes) != 1:
		return seen("the table has %d indexes, not 1", len(t.GlobalSecondaryIndexes))
	}
	x := t.GlobalSecondaryIndexes[0]
	if len(x.KeySchema) != 2 || x.Projection == nil || x.Projection.ProjectionType != types.ProjectionTypeKeysOnly {
		return seen("the index is %+v with projection %+v", x.KeySchema, x.Projection)
	}
	return nil
}

// createTwice: creating an existing table fails with a distinct error.
func createTwice(ctx context.Context, w *world) error {
	_, err := w.dynamo.CreateTable(ctx, tableInput(w.table.name))
	if _, ok := errors.AsType[*types.ResourceInUseException](err); ok {
		return nil
	}
	return refused("a table of a name that is taken", err, "ResourceInUseException")
}

// missingTable: calls on a table that does not exist fail with a typed error.
func missingTable(ctx context.Context, w *world) error {
	name := w.next()
	_, described := w.dynamo.DescribeTable(ctx, &dynamodb.DescribeTableInput{TableName: &name})
	_, put := w.dynamo.PutItem(ctx, &dynamodb.PutItemInput{TableName: &name, Item: item{"id": text("x")}})
	for what, err := range map[string]error{"DescribeTable": described, "PutItem": put} {
		if _, ok := errors.AsType[*types.ResourceNotFoundException](err); !ok {
			return refused(what+" on a missing table", err, "ResourceNotFoundException")
		}
	}
	return nil
}

// ttlIsTold: TTL can be switched on for expires_at, and the description names the attribute at once.
func ttlIsTold(ctx context.Context, w *world) error {
	before, err := w.dynamo.DescribeTimeToLive(ctx, &dynamodb.DescribeTimeToLiveInput{TableName: &w.table.name})
	if err != nil {
		return err
	}
	if d := before.TimeToLiveDescription; d != nil && d.TimeToLiveStatus != types.TimeToLiveStatusDisabled {
		return seen("the TTL of a new table is %q", d.TimeToLiveStatus)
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
		return seen("after it was switched on the description is %+v", d)
	}
	return nil
}

// expiredIsThere: an item whose time is over can be read and replaced until a background process deletes it.
func expiredIsThere(ctx context.Context, w *world) error {
	id := w.next()
	it := item{"id": text(id), "expires_at": number(strconv.FormatInt(time.Now().Add(-time.Hour).Unix(), 10))}
	if err := w.put(ctx, it); err != nil {
		return err
	}
	got, err := w.get(ctx, id)
	if err != nil {
		return err
	}
	if len(got) == 0 {
		return seen("an item that expired an hour ago is not there right after it was written")
	}
	now := number(strconv.FormatInt(time.Now().Unix(), 10))
	if err := w.putIf(ctx, it, "expires_at <= :t", item{":t": now}); err != nil {
		_, e := lost("", err)
		return errors.Join(e, seen("the condition of a write did not see the expired item"))
	}
	return nil
}
