package main

import (
	"context"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

// deleteOnCondition: a delete removes an item only if its condition holds. A missing item fails the condition too.
func deleteOnCondition(ctx context.Context, w *world) error {
	id := w.next()
	deleteIf := func(revision string) error {
		_, err := w.dynamo.DeleteItem(ctx, &dynamodb.DeleteItemInput{
			TableName: &w.table.name, Key: item{"id": text(id)},
			ConditionExpression: aws.String("revision = :r"), ExpressionAttributeValues: item{":r": text(revision)},
		})
		return err
	}
	if err := w.put(ctx, item{"id": text(id), "revision": text("new")}); err != nil {
		return err
	}
	if _, err := lost("a delete of another revision", deleteIf("old")); err != nil {
		return err
	}
	if err := deleteIf("new"); codeOf(err) == "ConditionalCheckFailedException" {
		return seen("the refused delete changed or removed the item")
	} else if err != nil {
		return err
	}
	_, err := lost("a delete of a deleted item", deleteIf("new"))
	return err
}

// batchOf25: a batch writes 25 items, except those that it returns as unprocessed. A batch of 26 is refused.
func batchOf25(ctx context.Context, w *world) error {
	puts := make([]types.WriteRequest, 26)
	for i := range puts {
		puts[i].PutRequest = &types.PutRequest{Item: item{"id": text(w.next())}}
	}
	if err := w.writeBatch(ctx, puts[:25]); err != nil {
		return err
	}
	for i, put := range puts[:25] {
		it, err := w.get(ctx, value(put.PutRequest.Item, "id"))
		if err != nil {
			return err
		}
		if len(it) == 0 {
			return seen("item %d of the batch was neither written nor returned as unprocessed", i)
		}
	}
	return refused("a batch of 26", w.writeBatch(ctx, puts), "ValidationException")
}

// writeBatch retries unprocessed items, as the audit trail does.
func (w *world) writeBatch(ctx context.Context, puts []types.WriteRequest) error {
	left := map[string][]types.WriteRequest{w.table.name: puts}
	for {
		out, err := w.dynamo.BatchWriteItem(ctx, &dynamodb.BatchWriteItemInput{RequestItems: left})
		if err != nil {
			return err
		}
		if left = out.UnprocessedItems; len(left[w.table.name]) == 0 {
			return nil
		}
		if err := pause(ctx, time.Second); err != nil {
			return err
		}
	}
}
