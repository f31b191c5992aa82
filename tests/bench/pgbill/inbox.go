package pgbill

import (
	"context"
	"errors"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// inboxContender returns a typical hand-written inbox, which inserts one row per key in the handler's transaction.
func inboxContender() Contender {
	return Contender{
		Name: "hand-written inbox", Table: "inbox",
		Lacks: "protects no effect outside the database; keeps no attempts, reasons or steps",
		SetUp: func(ctx context.Context, pool *pgxpool.Pool) error {
			_, err := pool.Exec(ctx, `CREATE TABLE inbox (operation text, key text, fingerprint bytea, result jsonb,
				expires_at timestamptz, PRIMARY KEY (operation, key)); CREATE INDEX ON inbox (expires_at)`)
			return err
		},
		Run: func(ctx context.Context, pool *pgxpool.Pool, messages int) error {
			errs := make([]error, Handlers)
			var handlers sync.WaitGroup
			for h := range Handlers {
				handlers.Go(func() {
					for i := h; i < messages && errs[h] == nil; i += Handlers {
						errs[h] = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return insertEntryOnce(ctx, tx, i) })
					}
				})
			}
			handlers.Wait()
			return errors.Join(errs...)
		},
	}
}

func insertEntryOnce(ctx context.Context, tx pgx.Tx, i int) error {
	const claim = `INSERT INTO inbox VALUES ('book', $1, sha256($2), '12345', now() + '29 days') ON CONFLICT DO NOTHING`
	tag, err := tx.Exec(ctx, claim, UUIDLikeKey(i), []byte(UUIDLikeKey(i)))
	if err != nil || tag.RowsAffected() == 0 {
		return err
	}
	_, err = InsertLedgerEntry(ctx, tx, i)
	return err
}
