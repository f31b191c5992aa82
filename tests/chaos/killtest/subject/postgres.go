package main

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/tests/internal/killpoint"
)

// A killingStore adds kill points around record writes. It embeds the concrete store, as postgres.Tx requires.
type killingStore struct {
	*postgres.Store
	k *killpoint.Killer
}

func (s *killingStore) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	return s.k.WrapWrite(next, func() (store.Record, error) { return s.Store.CompareAndSwap(ctx, key, expect, next) })
}

// A killingTx adds kill points around the write that commits a handler's transaction, which bypasses killingStore.
type killingTx struct {
	store.Transaction
	k *killpoint.Killer
}

func (t killingTx) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	swap := func() (store.Record, error) { return t.Transaction.CompareAndSwap(ctx, key, expect, next) }
	return t.k.WrapWrite(next, swap)
}

// book adds a ledger row in the operation's transaction, with kill points before and after the commit.
func (s *killingStore) book(ctx context.Context, op *dedupe.Operation, id string) error {
	insert := func(tx pgx.Tx) (any, error) { return tx.Exec(ctx, "INSERT INTO ledger VALUES ($1)", id) }
	if _, err := postgres.Tx(ctx, op, insert); err != nil {
		return err
	}
	return op.CompleteWith(func(_ store.Store, tx store.Transaction) (store.Transaction, error) {
		return killingTx{tx, s.k}, nil
	})
}
