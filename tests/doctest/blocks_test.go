package doctest_test

import (
	"context"
	"net/http"

	"github.com/claimonce/claimonce/consumer"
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
		return old.RefundID, nil // The new record is replayed from now on.
	case old.Status == "INPROGRESS":
		return "", dedupe.Unknown(errFunctionDied)
	}
	return dedupe.Step(ctx, op, "refund", pay)
}

// docs/security.md.
func _(config *consumer.Config, r *http.Request, account struct{ ID string }, secret []byte) dedupe.Key {
	config.Dedupe.RedactErrors = true
	config.Dedupe.LogRawKeys = true
	config.Dedupe.Fingerprint.Secret = secret

	key := dedupe.Key{
		Tenant:    account.ID, // from your authentication, never from a header or the body
		Operation: "refund",
		ID:        r.Header.Get("Idempotency-Key"),
	}
	return key
}
