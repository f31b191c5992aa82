package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// These checks run against a live server to verify the TransactWriteItems behavior that claimonce relies on to commit a
// handler's writes together with the idempotency record.

func (e *awsEnv) transactWrite(ctx context.Context, token string, puts ...types.Put) error {
	in := &dynamodb.TransactWriteItemsInput{}
	if token != "" {
		in.ClientRequestToken = &token
	}
	for _, p := range puts {
		p.TableName = &e.table.name
		p.ReturnValuesOnConditionCheckFailure = types.ReturnValuesOnConditionCheckFailureAllOld
		in.TransactItems = append(in.TransactItems, types.TransactWriteItem{Put: &p})
	}
	_, err := e.dynamo.TransactWriteItems(ctx, in)
	return err
}

func conditionalPutForClaim(id string) types.Put {
	return types.Put{
		Item:                dynamoItem{"id": stringAttr(id), "revision": stringAttr("new")},
		ConditionExpression: aws.String(absentCondition),
	}
}

// cancellationReasons extracts the reasons from the error of a transaction that should have been canceled.
func cancellationReasons(err error) ([]types.CancellationReason, error) {
	if err == nil {
		return nil, factDisprovedf("a transaction with a false condition was accepted")
	}
	c, ok := errors.AsType[*types.TransactionCanceledException](err)
	if !ok {
		return nil, err
	}
	return c.CancellationReasons, nil
}

// checkTxReasonOrder verifies that a canceled transaction reports one reason per action, in order, and that the reason
// for a failed condition includes the item.
func checkTxReasonOrder(ctx context.Context, w *awsEnv) error {
	taken := w.uniqueName()
	if err := w.putItem(ctx, dynamoItem{"id": stringAttr(taken), "revision": stringAttr("old")}); err != nil {
		return err
	}
	reasons, err := cancellationReasons(w.transactWrite(ctx, "", conditionalPutForClaim(w.uniqueName()),
		conditionalPutForClaim(taken)))
	if err != nil {
		return err
	}
	if len(reasons) != 2 {
		return factDisprovedf("got %d cancellation reasons for 2 actions", len(reasons))
	}
	a, b := aws.ToString(reasons[0].Code), aws.ToString(reasons[1].Code)
	if a != "None" || b != "ConditionalCheckFailed" {
		return factDisprovedf("got cancellation reasons %q and %q, want None and ConditionalCheckFailed", a, b)
	}
	if got := attrValue(reasons[1].Item, "revision"); got != "old" {
		return factDisprovedf("the cancellation reason contains %v, want the stored item", reasons[1].Item)
	}
	return nil
}

// checkTxAtomic verifies that a canceled transaction writes nothing.
func checkTxAtomic(ctx context.Context, w *awsEnv) error {
	free, taken := w.uniqueName(), w.uniqueName()
	if err := w.putItem(ctx, dynamoItem{"id": stringAttr(taken)}); err != nil {
		return err
	}
	if _, err := cancellationReasons(w.transactWrite(ctx, "", conditionalPutForClaim(free),
		conditionalPutForClaim(taken))); err != nil {
		return err
	}
	it, err := w.getItem(ctx, free)
	if err == nil && len(it) > 0 {
		return factDisprovedf("a canceled transaction was partially applied")
	}
	return err
}

// checkTxTokenIdempotent verifies that repeating a transaction with the same 36-character token succeeds without
// applying it again.
func checkTxTokenIdempotent(ctx context.Context, w *awsEnv) error {
	id, token := w.uniqueName(), (rand.Text() + rand.Text())[:36]
	if err := w.transactWrite(ctx, token, conditionalPutForClaim(id)); err != nil {
		return err
	}
	if err := w.transactWrite(ctx, token, conditionalPutForClaim(id)); err != nil {
		if _, e := cancellationReasons(err); e == nil {
			return factDisprovedf("the retry was canceled because it conflicted with its own first attempt")
		}
		return err
	}
	return nil
}

// checkTxTokenMismatch verifies that reusing a token for a different transaction is rejected.
func checkTxTokenMismatch(ctx context.Context, w *awsEnv) error {
	token := rand.Text()
	if err := w.transactWrite(ctx, token, conditionalPutForClaim(w.uniqueName())); err != nil {
		return err
	}
	return wantErrorCode("a different transaction with the same token",
		w.transactWrite(ctx, token, conditionalPutForClaim(w.uniqueName())), "IdempotentParameterMismatchException")
}

// checkTxOneActionPerItem verifies that a transaction with two actions on the same item is rejected.
func checkTxOneActionPerItem(ctx context.Context, w *awsEnv) error {
	id := w.uniqueName()
	return wantErrorCode("a transaction with two actions on one item",
		w.transactWrite(ctx, "", conditionalPutForClaim(id), conditionalPutForClaim(id)), "ValidationException")
}

// checkTxMaxActions verifies that a transaction is limited to 100 actions.
func checkTxMaxActions(ctx context.Context, w *awsEnv) error {
	base := w.uniqueName()
	var puts []types.Put
	for i := range 101 {
		puts = append(puts, conditionalPutForClaim(base+"/"+strconv.Itoa(i)))
	}
	if err := w.transactWrite(ctx, "", puts[:100]...); err != nil {
		return fmt.Errorf("a transaction of 100 actions: %w", err)
	}
	return wantErrorCode("a transaction of 101 actions", w.transactWrite(ctx, "", puts...), "ValidationException")
}

// checkTxReasonPerAction verifies that each action reports its own reason when several conditions fail. The store
// determines the outcome from the reason for the record's write, so other failures must not mask it.
func checkTxReasonPerAction(ctx context.Context, w *awsEnv) error {
	var puts []types.Put
	for range 3 {
		id := w.uniqueName()
		if err := w.putItem(ctx, dynamoItem{"id": stringAttr(id), "revision": stringAttr("old")}); err != nil {
			return err
		}
		puts = append(puts, conditionalPutForClaim(id))
	}
	reasons, err := cancellationReasons(w.transactWrite(ctx, "", puts...))
	if err != nil {
		return err
	}
	if len(reasons) != len(puts) {
		return factDisprovedf("a transaction with %d actions returned %d cancellation reasons", len(puts), len(reasons))
	}
	for i, r := range reasons {
		if aws.ToString(r.Code) != "ConditionalCheckFailed" || attrValue(r.Item, "revision") != "old" {
			return factDisprovedf("all three conditions are false, but reason %d is %q with item %v",
				i, aws.ToString(r.Code), r.Item)
		}
	}
	return nil
}

// checkTxWriteUnits verifies that a transactional write consumes two units per 1,024 bytes, rounded up.
func checkTxWriteUnits(ctx context.Context, w *awsEnv) error {
	for size, want := range map[int]float64{writeUnitBytes: 2, writeUnitBytes + 1: 4} {
		out, err := w.dynamo.TransactWriteItems(ctx, &dynamodb.TransactWriteItemsInput{
			ReturnConsumedCapacity: types.ReturnConsumedCapacityTotal,
			TransactItems: []types.TransactWriteItem{
				{Put: &types.Put{TableName: &w.table.name, Item: itemOfSize(w.uniqueName(), size)}},
			},
		})
		if err != nil {
			return err
		}
		if len(out.ConsumedCapacity) != 1 {
			return factDisprovedf("the response does not report the consumed capacity: %v", out.ConsumedCapacity)
		}
		if got := aws.ToFloat64(out.ConsumedCapacity[0].CapacityUnits); got != want {
			return factDisprovedf("a transaction that writes %d bytes was billed %g units, want %g", size, got, want)
		}
	}
	return nil
}

// checkTxItemTooLarge verifies that a transaction reports an oversized item with the same message as PutItem, either in
// the error or in a cancellation reason.
func checkTxItemTooLarge(ctx context.Context, w *awsEnv) error {
	err := w.transactWrite(ctx, "", types.Put{Item: itemOfSize(w.uniqueName(), maxItemBytes+1)})
	if err == nil {
		return factDisprovedf("a transaction with an item of 409,601 bytes was accepted")
	}
	said := err.Error()
	if c, ok := errors.AsType[*types.TransactionCanceledException](err); ok {
		for _, r := range c.CancellationReasons {
			if aws.ToString(r.Code) == "ValidationError" {
				said = aws.ToString(r.Message)
			}
		}
	} else if e := wantErrorCode("a transaction with an item of 409,601 bytes", err, "ValidationException"); e != nil {
		return e
	}
	if !strings.Contains(said, "maximum allowed size") {
		return factDisprovedf("the error message is %q, but the store looks for \"maximum allowed size\"", said)
	}
	return nil
}

// checkTxNilValue verifies that a write with a nil attribute value is rejected. AWS documents no error code for this,
// so the check uses the store, and accepts any error that the store classifies as a rejected write.
func checkTxNilValue(ctx context.Context, w *awsEnv) error {
	records, err := dynamo.New(w.dynamo, w.table.name, dynamo.Config{})
	if err != nil {
		return err
	}
	records.Describe().InheritLogger(slog.New(slog.DiscardHandler)) // The table's settings don't matter here.
	key := store.Key{Operation: "verify", ID: w.uniqueName()}
	rec := store.Record{Key: key, State: store.StateCompleted, Revision: "new"}
	put := &types.Put{TableName: &w.table.name, Item: dynamoItem{"id": stringAttr(w.uniqueName()), "amount": nil}}
	writes := []types.TransactWriteItem{{Put: put}}
	_, err = records.CompareAndSwapWith(ctx, key, store.AbsentAt(time.Now()), rec, writes)
	switch {
	case err == nil:
		return factDisprovedf("a transaction with a nil attribute value was accepted")
	case errors.Is(err, store.ErrRejected):
		return nil
	case errorCode(err) == "":
		return err
	}
	return factDisprovedf("a nil attribute value caused %s, which the store would keep retrying", errorCode(err))
}
