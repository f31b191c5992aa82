package main

import (
	"context"
	"fmt"
	"sync"

	"github.com/claimonce/claimonce/proof/bench/byhand"
)

// A repository makes one conditional put per message. The Deduplicator's interface allows no more, so only the handler
// can record that it succeeded.
type repository struct {
	table     byhand.Table
	completes bool
	owners    sync.Map // by key, until the completion
}

// IsDuplicate implements the interface of the Deduplicator.
func (r *repository) IsDuplicate(ctx context.Context, key string) (bool, error) {
	if !r.completes {
		first, err := r.table.Once(ctx, key)
		return !first, err
	}
	claim, err := r.table.Claim(ctx, key, nil)
	if err != nil {
		return false, err
	}
	if claim.Owner != "" {
		r.owners.Store(key, claim.Owner)
	}
	return claim.Owner == "", nil
}

// complete is the handler's second write.
func (r *repository) complete(ctx context.Context, key string, result any) error {
	owner, _ := r.owners.LoadAndDelete(key)
	name, ok := owner.(string)
	if !ok {
		return fmt.Errorf("%s has no owner here", key)
	}
	return r.table.Complete(ctx, key, name, result)
}
