package doctest_test

import (
	"context"

	"github.com/claimonce/claimonce/dedupe"
)

// This file compiles short blocks that no example has.

// docs/upgrading.md.
func _(
	ctx context.Context, op *dedupe.Operation, r Refund, errFunctionDied error,
	formerRecord func(context.Context, Refund) (struct{ Status, RefundID string }, error),
	pay func(context.Context, string) (string, error),
) (string, error) {
	old, err := formerRecord(ctx, r) // GetItem with ConsistentRead
	switch {
	case err != nil:
		return "", dedupe.NotCommitted(err)
	case old.Status == "COMPLETED":
		return old.RefundID, nil // Later duplicates are skipped.
	case old.Status == "INPROGRESS":
		return "", dedupe.Unknown(errFunctionDied)
	}
	return dedupe.Step(ctx, op, "refund", pay)
}
