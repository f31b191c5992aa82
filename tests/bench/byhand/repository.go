package byhand

import (
	"context"
	"fmt"
	"sync"
)

// A WatermillKeyRepository keeps the keys of Watermill's Deduplicator middleware in DynamoDB, so that the benchmark can
// compare Watermill with claimonce. The Deduplicator calls it only before the handler, which allows one conditional put
// per message. So only the handler can record that it succeeded.
type WatermillKeyRepository struct {
	Table     ClaimTable
	Completes bool     // The handler calls Complete.
	owners    sync.Map // by key, until the completion
}

// IsDuplicate implements the interface of the Deduplicator.
func (r *WatermillKeyRepository) IsDuplicate(ctx context.Context, key string) (bool, error) {
	if !r.Completes {
		first, err := r.Table.PutIfAbsent(ctx, key)
		return !first, err
	}
	claim, err := r.Table.Claim(ctx, key, nil)
	if err != nil {
		return false, err
	}
	if claim.Owner != "" {
		r.owners.Store(key, claim.Owner)
	}
	return claim.Owner == "", nil
}

// Complete stores the result of a key that IsDuplicate has claimed. The handler calls it after its work.
func (r *WatermillKeyRepository) Complete(ctx context.Context, key string, result any) error {
	owner, _ := r.owners.LoadAndDelete(key)
	name, ok := owner.(string)
	if !ok {
		return fmt.Errorf("%s has no owner here", key)
	}
	return r.Table.Complete(ctx, key, name, result)
}
