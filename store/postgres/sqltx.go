package postgres

import (
	"cmp"
	"context"
	"database/sql"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/postgres/internal/pgtable"
)

// SQLTx is [Tx] for database/sql and the libraries built on it. db must reach the store's database, as
// stdlib.OpenDBFromPool of pgx does. It costs one more round trip than Tx.
//
// OnRejected needs the error codes of pgx, lib/pq or bun's pgdriver. With another driver, every failed commit is
// [store.ErrAborted].
func SQLTx[R any](ctx context.Context, op *dedupe.Operation, db *sql.DB, f func(tx *sql.Tx) (R, error)) (R, error) {
	var lock string
	begin := func(ctx context.Context, s *Store) (_ sqlTx, err error) {
		if lock, err = s.table.Qualify(ctx, "LOCK claimonce_records IN ACCESS SHARE MODE"); err != nil {
			return sqlTx{}, err
		}
		return beginSQL(ctx, db)
	}
	return join(ctx, op, begin, func(t sqlTx) (R, error) {
		result, err := f(t.tx)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), pgtable.CallTimeout)
		defer cancel()
		// Every read takes this lock, but the statement fails outside a transaction.
		_, lockErr := t.tx.ExecContext(ctx, lock)
		if lockErr != nil && t.endedBefore(ctx, lockErr) {
			return result, endedEarly(err)
		}
		return result, cmp.Or(err, wrap("transaction", pgtable.Explain(ctx, lockErr)))
	})
}

// endedBefore reports whether a statement failed outside the transaction. Inside, its failure makes all further
// statements fail. That test also works with a driver whose error codes cannot be read.
func (t sqlTx) endedBefore(ctx context.Context, failure error) bool {
	const noTransaction = "25P01"
	if code := pgtable.Code(failure); code != "" {
		return code == noTransaction
	}
	_, err := t.tx.ExecContext(ctx, "SELECT 1")
	return err == nil || errors.Is(failure, sql.ErrTxDone)
}

// sqlTx gives an *sql.Tx the methods of a pgx.Tx.
type sqlTx struct {
	tx     *sql.Tx
	cancel context.CancelFunc
}

// beginSQL gives the transaction a context of its own. database/sql rolls back when that context ends, and the
// handler's context ends before the commit.
func beginSQL(ctx context.Context, db *sql.DB) (sqlTx, error) {
	own, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, cancel)
	tx, err := db.BeginTx(own, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if !stop() || err != nil {
		cancel()
		return sqlTx{}, cmp.Or(err, ctx.Err())
	}
	return sqlTx{tx, cancel}, nil
}

func (t sqlTx) QueryRow(ctx context.Context, statement string, args ...any) pgx.Row {
	return t.tx.QueryRowContext(ctx, statement, args...)
}

func (t sqlTx) Commit(ctx context.Context) error   { return t.end(ctx, t.tx.Commit) }
func (t sqlTx) Rollback(ctx context.Context) error { return t.end(ctx, t.tx.Rollback) }

func (t sqlTx) end(ctx context.Context, how func() error) error {
	defer t.cancel()
	defer context.AfterFunc(ctx, t.cancel)()
	return how()
}
