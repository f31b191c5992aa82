package dedupetest

import (
	"context"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/unaudited"
	"github.com/claimonce/claimonce/store"
)

// Resolve records the outcome of an operation that is unknown, retryable or past its lease, or overrides the outcome of
// a finished one. Unlike the operator tools, it skips auditing and confirmations.
//
// The target state must be StateCompleted, StateTerminated or StateRetryable. If res is not nil, its OutboxMessages are
// stored to be sent later.
func Resolve(
	ctx context.Context, client *dedupe.Client, seen store.Record, operator, reason string, to store.State,
	res *dedupe.Result,
) (store.Record, error) {
	return unaudited.Resolve(ctx, client, seen, rules.Resolve{To: to, Result: res, Reason: reason, Operator: operator})
}
