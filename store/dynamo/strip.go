package dynamo

import (
	"context"

	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/internal/strip"
)

// Strip removes the result, the labels and the provider's ids from a finished record that never expires because a
// reconciler voided some of its keys. A half-done record keeps its ids. Call Strip after exporting the record.
// Duplicates then find the body "archived". The record stays, because a new record would start with the voided keys.
// done is false if there is nothing to remove, the result may still be needed, or the record has changed.
func (s *Store) Strip(ctx context.Context, rec store.Record) (done bool, err error) {
	return strip.Record(ctx, s, rec)
}
