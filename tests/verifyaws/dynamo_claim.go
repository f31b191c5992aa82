package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

// These checks run against a live server to verify the DynamoDB behavior that claims rely on. A claim is a conditional
// put. Each write stores a new revision, which lets a writer recognize its own item after a lost response.

const absentCondition = "attribute_not_exists(id)"

// checkOneClaimWins verifies that when several writers race to create the same item, exactly one succeeds and the rest
// fail the condition.
func checkOneClaimWins(ctx context.Context, w *awsEnv) error {
	const writers = 16
	for range 3 {
		id := w.uniqueName()
		errs := make(chan error, writers)
		for i := range writers {
			go func() {
				errs <- w.putItemIf(ctx, dynamoItem{"id": stringAttr(id), "owner": numberAttr(strconv.Itoa(i))},
					absentCondition,
					nil)
			}()
		}
		won := 0
		var other error
		for range writers {
			err := <-errs
			if err == nil {
				won++
			} else if _, e := wantConditionFailed("a write", err); e != nil {
				other = e
			}
		}
		if other != nil && won <= 1 { // Two winners disprove the fact, whatever happened to the other writes.
			return other
		}
		if won != 1 {
			return factDisprovedf("%d of %d racing claims won", won, writers)
		}
	}
	return nil
}

// checkFailedConditionWritesNothing verifies that a write whose condition is false returns
// ConditionalCheckFailedException and leaves the item unchanged.
func checkFailedConditionWritesNothing(ctx context.Context, w *awsEnv) error {
	id := w.uniqueName()
	if err := w.putItem(ctx, dynamoItem{"id": stringAttr(id), "revision": stringAttr("first")}); err != nil {
		return err
	}
	second := dynamoItem{"id": stringAttr(id), "revision": stringAttr("second")}
	if _, err := wantConditionFailed("a claim of an existing id",
		w.putItemIf(ctx, second, absentCondition, nil)); err != nil {
		return err
	}
	it, err := w.getItem(ctx, id)
	if err == nil && attrValue(it, "revision") != "first" {
		return factDisprovedf("the rejected write left revision %q", attrValue(it, "revision"))
	}
	return err
}

// checkFailedConditionReturnsItem verifies that with ALL_OLD, a failed condition returns the entire conflicting item.
func checkFailedConditionReturnsItem(ctx context.Context, w *awsEnv) error {
	id := w.uniqueName()
	stored := dynamoItem{
		"id":       stringAttr(id),
		"revision": stringAttr("r"),
		"n":        numberAttr("12"),
		"body":     binaryAttr([]byte{0, 255}),
		"list":     &types.AttributeValueMemberL{Value: []types.AttributeValue{stringAttr("a")}},
	}
	if err := w.putItem(ctx, stored); err != nil {
		return err
	}
	it, err := wantConditionFailed("a claim of an existing id",
		w.putItemIf(ctx, dynamoItem{"id": stringAttr(id)}, absentCondition, nil))
	if err != nil {
		return err
	}
	if got, want := slices.Sorted(maps.Keys(it)), slices.Sorted(maps.Keys(stored)); !slices.Equal(got, want) {
		return factDisprovedf("the failed condition returned attributes %v, want %v", got, want)
	}
	return nil
}

// checkFailedConditionOnMissingItem verifies that a failed condition returns no item if none is stored.
func checkFailedConditionOnMissingItem(ctx context.Context, w *awsEnv) error {
	it, err := wantConditionFailed("a write conditioned on the revision of a missing item",
		w.putItemIf(ctx, dynamoItem{"id": stringAttr(w.uniqueName())}, "revision = :r",
			dynamoItem{":r": stringAttr("r")}))
	if err == nil && len(it) > 0 {
		return factDisprovedf("the failed condition returned item %v, want none", it)
	}
	return err
}

// checkConsistentRead verifies that a consistent read returns the latest acknowledged write.
func checkConsistentRead(ctx context.Context, w *awsEnv) error {
	id := w.uniqueName()
	for i := range 20 {
		want := strconv.Itoa(i)
		if err := w.putItem(ctx, dynamoItem{"id": stringAttr(id), "n": numberAttr(want)}); err != nil {
			return err
		}
		it, err := w.getItem(ctx, id)
		if err != nil {
			return err
		}
		if got := attrValue(it, "n"); got != want {
			return factDisprovedf("a consistent read after write %s returned %q", want, got)
		}
	}
	return nil
}

// checkGetMissingItem verifies that reading a nonexistent ID returns no item and no error.
func checkGetMissingItem(ctx context.Context, w *awsEnv) error {
	it, err := w.getItem(ctx, w.uniqueName())
	if err == nil && len(it) > 0 {
		return factDisprovedf("reading a missing item returned %v", it)
	}
	return err
}

// checkMissingAttributeComparesFalse verifies that every comparison other than <> is false if the attribute is missing.
func checkMissingAttributeComparesFalse(ctx context.Context, w *awsEnv) error {
	id := w.uniqueName()
	if err := w.putItem(ctx, dynamoItem{"id": stringAttr(id)}); err != nil {
		return err
	}
	for _, op := range []string{"=", "<=", ">=", "<", ">"} {
		_, err := wantConditionFailed("a write with the condition that a missing attribute is "+op+" a number",
			w.putItemIf(ctx, dynamoItem{"id": stringAttr(id)}, "expires_at "+op+" :t",
				dynamoItem{":t": numberAttr("10")}))
		if err != nil {
			return err
		}
	}
	return nil
}

// checkNumericOrder verifies that numbers are compared by value. As strings, 9 would sort after 10.
func checkNumericOrder(ctx context.Context, w *awsEnv) error {
	id := w.uniqueName()
	it := dynamoItem{"id": stringAttr(id), "expires_at": numberAttr("9")}
	if err := w.putItem(ctx, it); err != nil {
		return err
	}
	if err := w.putItemIf(ctx, it, "expires_at <= :t", dynamoItem{":t": numberAttr("10")}); err != nil {
		_, e := wantConditionFailed("", err)
		return errors.Join(e, factDisprovedf("9 <= 10 was false"))
	}
	_, err := wantConditionFailed("a write with the condition 9 <= 8",
		w.putItemIf(ctx, it, "expires_at <= :t", dynamoItem{":t": numberAttr("8")}))
	return err
}

// checkClaimCondition verifies that the condition expression for a claim is valid, and matches only missing and expired
// items.
func checkClaimCondition(ctx context.Context, w *awsEnv) error {
	const now = 1_700_000_000
	for _, c := range []struct {
		what string
		item dynamoItem
		wins bool
	}{
		{"an absent id", nil, true},
		{
			"an expired item",
			dynamoItem{"expires_at": numberAttr(strconv.Itoa(now)), "co_schema": numberAttr("1")},
			true,
		},
		{
			"an item that expires in a second",
			dynamoItem{"expires_at": numberAttr(strconv.Itoa(now + 1)), "co_schema": numberAttr("1")},
			false,
		},
		{"an item without expiry", dynamoItem{"co_schema": numberAttr("1")}, false},
		{
			"an expired item with a newer schema",
			dynamoItem{"expires_at": numberAttr("1"), "co_schema": numberAttr("2")},
			false,
		},
	} {
		id := w.uniqueName()
		if c.item != nil {
			c.item["id"] = stringAttr(id)
			if err := w.putItem(ctx, c.item); err != nil {
				return err
			}
		}
		_, err := w.dynamo.PutItem(ctx, &dynamodb.PutItemInput{
			TableName: &w.table.name, Item: dynamoItem{"id": stringAttr(id), "revision": stringAttr("new")},
			ConditionExpression:       aws.String(absentCondition + " OR (expires_at <= :t AND co_schema <= :schema)"),
			ExpressionAttributeValues: dynamoItem{":t": numberAttr(strconv.Itoa(now)), ":schema": numberAttr("1")},
		})
		switch {
		case c.wins && err != nil:
			_, e := wantConditionFailed("", err)
			return errors.Join(e, factDisprovedf("a claim of %s was rejected", c.what))
		case !c.wins:
			if _, err := wantConditionFailed("a claim of "+c.what, err); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkPutReplaces verifies that a put replaces the entire existing item.
func checkPutReplaces(ctx context.Context, w *awsEnv) error {
	id := w.uniqueName()
	if err := w.putItem(ctx, dynamoItem{
		"id": stringAttr(id), "expires_at": numberAttr("1"), "reason": stringAttr("old"),
	}); err != nil {
		return err
	}
	if err := w.putItem(ctx, dynamoItem{"id": stringAttr(id), "revision": stringAttr("new")}); err != nil {
		return err
	}
	it, err := w.getItem(ctx, id)
	if err == nil && len(it) != 2 {
		return factDisprovedf("the replaced item has attributes %v, want only id and revision",
			slices.Sorted(maps.Keys(it)))
	}
	return err
}

// checkSDKRetrySeesOwnWrite verifies that when the SDK retries a conditional put after a lost response, the retry is
// rejected and returns the revision that the first attempt wrote.
func checkSDKRetrySeesOwnWrite(ctx context.Context, w *awsEnv) error {
	client := w.dynamoWithHTTPClient(func(base aws.HTTPClient) aws.HTTPClient { return &responseDropper{base: base} })
	id := w.uniqueName()
	_, err := client.PutItem(ctx, &dynamodb.PutItemInput{
		TableName: &w.table.name, Item: dynamoItem{"id": stringAttr(id), "revision": stringAttr("own")},
		ConditionExpression:                 aws.String(absentCondition),
		ReturnValuesOnConditionCheckFailure: types.ReturnValuesOnConditionCheckFailureAllOld,
	})
	it, err := wantConditionFailed("the retry of a write whose response was lost", err)
	if err != nil {
		return err
	}
	if got := attrValue(it, "revision"); got != "own" {
		return factDisprovedf("the rejected retry returned revision %q instead of its own", got)
	}
	return nil
}

// checkDateHeader verifies that both success and error responses have a current Date header and no Age header.
func checkDateHeader(ctx context.Context, w *awsEnv) error {
	rec := &headerRecorder{}
	client := w.dynamoWithHTTPClient(func(base aws.HTTPClient) aws.HTTPClient { rec.base = base; return rec })
	in := &dynamodb.PutItemInput{
		TableName: &w.table.name, Item: dynamoItem{"id": stringAttr(w.uniqueName())},
		ConditionExpression: aws.String(absentCondition),
	}
	if _, err := client.PutItem(ctx, in); err != nil {
		return err
	}
	if _, err := client.PutItem(ctx, in); err == nil {
		return factDisprovedf("a second claim was accepted")
	}
	headers := rec.headers()
	if len(headers) < 2 {
		return fmt.Errorf("got %d responses, want 2", len(headers))
	}
	for i, h := range headers {
		if err := wantCurrentDateHeader(h); err != nil {
			return factDisprovedf("response %d %v", i+1, err)
		}
	}
	return nil
}

// checkConditionalDelete verifies that a delete removes an item only if its condition holds, and that the condition
// fails for a missing item.
func checkConditionalDelete(ctx context.Context, w *awsEnv) error {
	id := w.uniqueName()
	deleteIf := func(revision string) error {
		_, err := w.dynamo.DeleteItem(ctx, &dynamodb.DeleteItemInput{
			TableName: &w.table.name, Key: dynamoItem{"id": stringAttr(id)},
			ConditionExpression:       aws.String("revision = :r"),
			ExpressionAttributeValues: dynamoItem{":r": stringAttr(revision)},
		})
		return err
	}
	if err := w.putItem(ctx, dynamoItem{"id": stringAttr(id), "revision": stringAttr("new")}); err != nil {
		return err
	}
	if _, err := wantConditionFailed("a delete with a stale revision", deleteIf("old")); err != nil {
		return err
	}
	if err := deleteIf("new"); errorCode(err) == "ConditionalCheckFailedException" {
		return factDisprovedf("the rejected delete changed or removed the item")
	} else if err != nil {
		return err
	}
	_, err := wantConditionFailed("a delete of a deleted item", deleteIf("new"))
	return err
}

// checkBatchWrite verifies that each item in a batch of 25 is either written or returned as unprocessed, and that a
// batch of 26 is rejected.
func checkBatchWrite(ctx context.Context, w *awsEnv) error {
	puts := make([]types.WriteRequest, 26)
	for i := range puts {
		puts[i].PutRequest = &types.PutRequest{Item: dynamoItem{"id": stringAttr(w.uniqueName())}}
	}
	if err := w.writeBatch(ctx, puts[:25]); err != nil {
		return err
	}
	for i, put := range puts[:25] {
		it, err := w.getItem(ctx, attrValue(put.PutRequest.Item, "id"))
		if err != nil {
			return err
		}
		if len(it) == 0 {
			return factDisprovedf("item %d of the batch was neither written nor returned as unprocessed", i)
		}
	}
	return wantErrorCode("a batch of 26", w.writeBatch(ctx, puts), "ValidationException")
}

// writeBatch writes a batch and retries any unprocessed items, as the audit trail does.
func (e *awsEnv) writeBatch(ctx context.Context, puts []types.WriteRequest) error {
	left := map[string][]types.WriteRequest{e.table.name: puts}
	for {
		out, err := e.dynamo.BatchWriteItem(ctx, &dynamodb.BatchWriteItemInput{RequestItems: left})
		if err != nil {
			return err
		}
		if left = out.UnprocessedItems; len(left[e.table.name]) == 0 {
			return nil
		}
		if err := sleepContext(ctx, time.Second); err != nil {
			return err
		}
	}
}
