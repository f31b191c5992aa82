package dynamo

import (
	"context"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/store"
)

// cancelled interprets a cancelled transaction. The record's reason decides if it is clear; otherwise the worst does.
func (s *Store) cancelled(
	ctx context.Context, expect store.Expect, next *store.Record, err *types.TransactionCanceledException,
) (*store.Record, error) {
	reasons := err.CancellationReasons
	if len(reasons) > 0 && aws.ToString(reasons[0].Code) == reasonCondition {
		it := reasons[0].Item
		if len(it) == 0 { // nothing is stored, or this server returns items only for single writes
			var gerr error
			if it, gerr = s.get(ctx, next.Key.StoreID()); gerr != nil {
				return nil, gerr
			}
		}
		return conflictWith(next, it)
	}
	i := worst(reasons)
	if i < 0 {
		return s.byRecord(ctx, expect, next, fmt.Errorf("nothing was written, the server does not say why: %w", err))
	}
	c := &CancelledError{
		Index: i - 1, Code: aws.ToString(reasons[i].Code),
		Message: aws.ToString(reasons[i].Message), Item: reasons[i].Item, err: err,
	}
	if c.Is(store.ErrRejected) {
		// An earlier attempt may have succeeded, and its effect may be what refuses this retry. When another write is
		// at fault, the response does not say whether the record's condition was checked.
		return s.byRecord(ctx, expect, next, c)
	}
	return nil, c
}

// worst returns the index of the most permanent reason, or -1 if there is none.
func worst(reasons []types.CancellationReason) int {
	at, most := -1, 0
	for i, r := range reasons {
		if n := lasting(aws.ToString(r.Code)); n > most {
			at, most = i, n
		}
	}
	return at
}

func lasting(code string) int {
	switch code {
	case "", reasonNone:
		return 0
	case reasonConflict:
		return 1
	case reasonCollection:
		return 3
	case reasonCondition:
		return 4
	case reasonValidation:
		return 5
	}
	return 2 // throttled, or not known here: back off
}
