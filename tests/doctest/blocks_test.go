package doctest_test

import (
	"context"
	"log/slog"
	"net/http"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store"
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

// docs/own-loop.md.
func _(
	ctx context.Context, store store.Store, log *slog.Logger, key dedupe.Key, body []byte, created time.Time, id string,
	refund func(context.Context, *dedupe.Operation) (string, error),
) error {
	client, err := dedupe.NewClient(store, dedupe.Config{}) // once, at the start
	if err != nil {
		return err
	}

	reply, err := dedupe.Do(ctx, client, key, body, dedupe.AtMostOnce(), refund,
		dedupe.CreatedAt(created), dedupe.MessageID(id))
	if err != nil {
		log.Warn("refund", "err", err)
	}
	switch reply.Action {
	case dedupe.ActionAck: // Delete the message, or commit its offset.
	case dedupe.ActionRetry: // Try it again, after reply.RetryAfter at the earliest.
	case dedupe.ActionDeadLetter: // Copy it to the dead-letter queue. Then delete or commit it.
	}
	return nil
}

// docs/own-loop.md.
func _(ctx context.Context, store store.Store, recovery dedupe.Recovery) error {
	client, err := dedupe.NewClient(store, dedupe.Config{ReconcileGroup: "refund-loop"}) // Pass this client to Do too.
	if err != nil {
		return err
	}
	reconciler, err := reconcile.New(client, "refund", recovery, reconcile.Config{})
	if err != nil {
		return err
	}
	return reconciler.Run(ctx) // Run this beside your loop.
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
