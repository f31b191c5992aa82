package doctest_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/memstore"
)

// This file tests the code samples in docs/own-loop.md.

func _(ctx context.Context, use func(*dedupe.Client)) error {
	table := dynamo.Table("claimonce")
	if err := table.Check(ctx); err != nil { // Catches a wrong table name or a missing permission.
		return err
	}
	client, err := dedupe.NewClient(table, dedupe.Config{})
	use(client)
	return err
}

func _(ctx context.Context, table store.Store, recovery dedupe.Recovery) error {
	client, err := dedupe.NewClient(table, dedupe.Config{ReconcileGroup: "refund-loop"}) // Pass this client to Do too.
	if err != nil {
		return err
	}
	reconciler, err := reconcile.New(client, "refund", recovery, reconcile.Config{})
	if err != nil {
		return err
	}
	return reconciler.Run(ctx)
}

func emptyClient(t *testing.T) *dedupe.Client {
	t.Helper()
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		t.Fatal(err)
	}
	return client
}

func refundInOwnLoop(ctx context.Context, client *dedupe.Client, bank Bank, requestedAt time.Time) dedupe.Action {
	const refundID, messageID = "refund-17", "message-1"
	r, body, log := Refund{Cents: 4200}, []byte(`{"cents":4200}`), slog.New(slog.DiscardHandler)

	key := dedupe.Key{Operation: "refund", ID: refundID} // The ID must not change when the producer resends.
	refund := func(ctx context.Context, op *dedupe.Operation) (string, error) {
		return dedupe.Step(ctx, op, "refund", func(ctx context.Context, downstreamKey string) (string, error) {
			return bank.Refund(ctx, downstreamKey, r)
		})
	}
	reply, err := dedupe.Do(ctx, client, key, body, dedupe.AtMostOnce(), refund,
		dedupe.CreatedAt(requestedAt), dedupe.MessageID(messageID))
	if err != nil {
		log.Warn("refund", "err", err)
	}
	switch reply.Action {
	case dedupe.ActionAck: // Delete the message, or commit its offset.
	case dedupe.ActionRetry: // Retry the message after waiting at least reply.RetryAfter.
	case dedupe.ActionDeadLetter: // Copy it to the dead-letter queue. Then delete or commit it.
	}
	return reply.Action
}

func TestOwnLoopPaysAtMostOnce(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for name, c := range map[string]struct {
		bank        *fakeBank
		requestedAt time.Time
		action      dedupe.Action
		refunds     int
	}{
		"a duplicate":     {&fakeBank{}, now, dedupe.ActionAck, 1},
		"a lost response": {bankThatLosesAResponse(), now, dedupe.ActionRetry, 1},
		// The empty store simulates a duplicate that arrives after the original record has expired.
		"a late duplicate": {&fakeBank{}, now.AddDate(0, -2, 0), dedupe.ActionDeadLetter, 0},
	} {
		client := emptyClient(t)
		for range 2 {
			action := refundInOwnLoop(t.Context(), client, c.bank, c.requestedAt)
			if action != c.action || c.bank.Refunds() != c.refunds {
				t.Errorf("%s: got %v and %d refunds, want %v and %d",
					name, action, c.bank.Refunds(), c.action, c.refunds)
			}
		}
	}
}

func TestOwnLoopScopesKeysByTenant(t *testing.T) {
	t.Parallel()
	const refundID = "refund-17"
	client, runs := emptyClient(t), 0
	count := func(context.Context, *dedupe.Operation) (int, error) {
		runs++
		return runs, nil
	}
	for _, shopID := range []string{"acme", "bolt", "acme"} {
		key := dedupe.Key{Tenant: shopID, Operation: "refund", ID: refundID}
		if _, err := dedupe.Do(t.Context(), client, key, []byte(`{}`), dedupe.AtMostOnce(), count); err != nil {
			t.Fatal(err)
		}
	}
	if runs != 2 {
		t.Errorf("got %d runs, want one for each shop", runs)
	}
}
