package dynamo

import (
	"context"
	"fmt"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/store"
)

// This file interprets DynamoDB's TransactionCanceledException. The first write in a transaction is the operation's
// record, and the rest belong to the application. DynamoDB reports a cancellation reason for each write, which shows
// whether the record has changed (a conflict), an application write was rejected, or a retry may succeed.

// Cancellation reason codes, from
// https://docs.aws.amazon.com/amazondynamodb/latest/APIReference/API_TransactWriteItems.html
const (
	reasonNone       = "None"
	reasonCondition  = "ConditionalCheckFailed"
	reasonCollection = "ItemCollectionSizeLimitExceeded"
	reasonConflict   = "TransactionConflict"
	reasonThroughput = "ProvisionedThroughputExceeded"
	reasonThrottling = "ThrottlingError"
	reasonValidation = "ValidationError"
)

// CanceledError reports that DynamoDB canceled a transaction, so nothing was written. It describes the most significant
// cancellation reason and wraps the SDK's error.
//
// It matches [store.ErrRejected] if one of the application's writes was rejected permanently, and
// [store.ErrMisconfigured] if a write can never be accepted in its present form. It matches neither if a retry may
// succeed. Retry a TransactionConflict after a moment, and ThrottlingError or ProvisionedThroughputExceeded
// after a backoff.
type CanceledError struct {
	Index   int    // index among the writes given to CompareAndSwapWith; -1 for the record
	Code    string // DynamoDB's reason code, such as ConditionalCheckFailed
	Message string
	// Item is the stored item that failed a condition, if the write set ReturnValuesOnConditionCheckFailure. The error
	// text leaves it out, because it may hold private data.
	Item map[string]types.AttributeValue

	err error
}

// Error implements error.
func (e *CanceledError) Error() string {
	which := "the record's own write"
	if e.Index >= 0 {
		which = fmt.Sprintf("application write %d", e.Index)
	}
	return fmt.Sprintf("nothing was written: %s: %s: %s", which, e.Code, e.advice())
}

func (e *CanceledError) advice() string {
	switch {
	case e.Code == reasonCondition:
		return "its condition is not met"
	case e.Code == reasonValidation:
		return e.Message + "; fix the write"
	case e.Code == reasonCollection && e.Index < 0:
		return "the record's item collection is full (a local index limits its size); " + adviceAnotherTable
	case e.Code == reasonCollection:
		return "the item collection is full"
	case e.Code == reasonConflict:
		return "another transaction is using the item; try again soon"
	case e.Code == reasonThrottling || e.Code == reasonThroughput:
		return "too many requests; back off, then try again"
	}
	return e.Message
}

// Unwrap returns the SDK's error.
func (e *CanceledError) Unwrap() error { return e.err }

// Is reports whether the cancellation reason corresponds to target, one of the errors in package store.
func (e *CanceledError) Is(target error) bool {
	isAppWrite := e.Index >= 0
	tooLarge := e.Code == reasonValidation && isTooLargeMessage(e.Message)
	switch target {
	case store.ErrRejected:
		return isAppWrite && (e.Code == reasonCondition || e.Code == reasonCollection || e.Code == reasonValidation)
	case store.ErrTooLarge:
		return !isAppWrite && tooLarge
	case store.ErrMisconfigured:
		return e.Code == reasonValidation && !tooLarge || e.Code == reasonCollection && !isAppWrite
	}
	return false
}

// isTooLargeMessage reports whether message is DynamoDB's item size error. This is a fallback in case itemSize
// underestimates an item's size.
func isTooLargeMessage(message string) bool { return strings.Contains(message, "maximum allowed size") }

// handleCanceledTx interprets a canceled transaction. If the record's condition failed, it reports a conflict.
// Otherwise it uses the cancellation reason that a retry is least likely to overcome.
func (s *Store) handleCanceledTx(
	ctx context.Context, expect store.Precondition, next *store.Record, err *types.TransactionCanceledException,
) (*store.Record, error) {
	reasons := err.CancellationReasons
	if len(reasons) > 0 && aws.ToString(reasons[0].Code) == reasonCondition {
		it := reasons[0].Item
		if len(it) == 0 { // Either there is no record, or this server returns items only outside transactions.
			var readErr error
			if it, readErr = s.get(ctx, next.Key.StoreID()); readErr != nil {
				return nil, readErr
			}
		}
		return conflictFromItem(next, it)
	}
	i := mostPermanentCancelReason(reasons)
	if i < 0 {
		unexplained := fmt.Errorf("nothing was written, and the server gave no reason: %w", err)
		return s.readBackTxOutcome(ctx, expect, next, unexplained)
	}
	c := &CanceledError{
		Index: i - 1, Code: aws.ToString(reasons[i].Code),
		Message: aws.ToString(reasons[i].Message), Item: reasons[i].Item, err: err,
	}
	if c.Is(store.ErrRejected) {
		// This retry may have been rejected precisely because an earlier attempt succeeded. Read the record to find
		// out, since the response does not show whether the record's condition was checked when another write fails.
		return s.readBackTxOutcome(ctx, expect, next, c)
	}
	return nil, c
}

// mostPermanentCancelReason returns the index of the reason that a retry is least likely to overcome,
// or -1 if there is none.
func mostPermanentCancelReason(reasons []types.CancellationReason) int {
	index, maxRank := -1, 0
	for i, r := range reasons {
		if rank := cancelReasonPermanence(aws.ToString(r.Code)); rank > maxRank {
			index, maxRank = i, rank
		}
	}
	return index
}

// cancelReasonPermanence ranks a cancellation reason: the higher the rank, the less likely a retry is to succeed. It
// returns 0 for a write that did not cause the cancellation.
func cancelReasonPermanence(code string) int {
	const (
		none = iota
		retrySoon
		backOff
		collectionFull
		conditionUnmet
		malformed
	)
	switch code {
	case "", reasonNone:
		return none
	case reasonConflict:
		return retrySoon
	case reasonCollection:
		return collectionFull
	case reasonCondition:
		return conditionUnmet
	case reasonValidation:
		return malformed
	}
	return backOff // The write was throttled, or the code is unrecognized.
}
