//go:build integration

package postgres_test

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"runtime"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
	"github.com/claimonce/claimonce/store/postgres"
)

func twoConnections(cfg *pgxpool.Config) { cfg.MaxConns = 2 }

func TestFailedHandlerLeavesNoTransactionOpen(t *testing.T) {
	t.Parallel()
	onBothDrivers(t, func(t *testing.T, book booker) {
		b := newFixture(t, twoConnections)
		for name, fail := range map[string]func() error{
			"error":  func() error { return io.EOF },
			"panic":  func() error { panic("bug") },
			"Goexit": func() error { runtime.Goexit(); return nil },
		} {
			after := func(ctx context.Context, op *dedupe.Operation) (int64, error) {
				id, err := book(b, succeed)(ctx, op)
				return id, cmp.Or(err, fail())
			}
			for where, h := range map[string]handler{"inside": book(b, fail), "after": after} {
				if _, err := b.do(t, key, h); err == nil {
					t.Errorf("%s %s the transaction: got no error", name, where)
				}
				pgtest.MustExec(t, b.pool, `BEGIN; SET LOCAL lock_timeout = '1min'; LOCK entries; END`)
			}
		}
		b.wantEntries(t, 0)
		for range 2 { // The second call is a duplicate.
			_, err := b.do(t, key, book(b, succeed))
			wantErr(t, err, nil)
		}
		b.wantEntries(t, 1)
	})
}

func TestHandlerCanReturnResultAfterItsTransactionFails(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	_, err := b.do(t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		_, _ = bookWithPgx(b, func() error { return io.EOF })(ctx, op)
		return 409, nil
	})
	wantErr(t, err, nil)
	b.wantEntries(t, 0)
}

func TestTransactionsLeaveAConnectionForTheStore(t *testing.T) {
	t.Parallel()
	b := newFixture(t, twoConnections)
	b.bookEach(t, 16, bookWithPgx(b, func() error { return b.store.Check(t.Context()) }), nil)
}

func TestCommitByHandlerIsBlockedOrDetected(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	_, _ = b.do(t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		return postgres.Tx(ctx, op, func(tx pgx.Tx) (int64, error) {
			_, err := tx.Exec(ctx, insertEntry, key.ID)
			return 0, cmp.Or(err, tx.Commit(ctx))
		})
	})
	b.wantEntries(t, 0)
	_, err := b.do(t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		db := stdlib.OpenDBFromPool(b.pool)
		return postgres.SQLTx(ctx, op, db, func(tx *sql.Tx) (int64, error) { return 0, tx.Commit() })
	})
	wantErr(t, err, dedupe.ErrOutcomeUnknown)
}

// If the handler ends the transaction itself, the outcome must be unknown. Retrying would repeat any committed writes,
// and completing the operation would lose any that were rolled back.
func TestRawCommitOrRollbackMakesOutcomeUnknown(t *testing.T) {
	t.Parallel()
	for _, statement := range []string{`BEGIN; INSERT INTO entries (key) VALUES (''); COMMIT; SELECT 1/0`, `ROLLBACK`} {
		b := newFixture(t)
		_, err := b.do(t, nthKey(1), func(ctx context.Context, op *dedupe.Operation) (int64, error) {
			return postgres.Tx(ctx, op, func(tx pgx.Tx) (int64, error) {
				_, err := tx.Exec(ctx, statement)
				return 0, err
			})
		})
		wantErr(t, err, dedupe.ErrOutcomeUnknown)
		_, err = b.do(t, nthKey(2), func(ctx context.Context, op *dedupe.Operation) (int64, error) {
			return postgres.SQLTx(ctx, op, stdlib.OpenDBFromPool(b.pool), func(tx *sql.Tx) (int64, error) {
				_, err := tx.ExecContext(ctx, statement)
				return 0, err
			})
		})
		wantErr(t, err, dedupe.ErrOutcomeUnknown)
	}
}

// A nested transaction would deadlock waiting for the outer transaction's connection or locks.
func TestNestedTxIsRejectedBeforeItBegins(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	inner := bookWithPgx(b, func() error { return errors.New("the inner transaction began") })
	_, err := b.do(t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		return postgres.Tx(ctx, op, func(pgx.Tx) (int64, error) { return inner(ctx, op) })
	})
	wantErr(t, err, store.ErrMisconfigured)
}

func TestHandlerThatReturnsBeforeItsTxIsNotCompleted(t *testing.T) {
	t.Parallel()
	b, inside := newFixture(t), make(chan error)
	_, err := b.do(t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		slow := bookWithPgx(b, func() error { inside <- nil; <-t.Context().Done(); return nil })
		go func() { _, _ = slow(ctx, op) }()
		return 0, <-inside
	})
	wantErr(t, err, store.ErrRejected)
}

func TestTxRejectsInvalidUsage(t *testing.T) {
	t.Parallel()
	b := newFixture(t, twoConnections)
	book := bookWithPgx(b, succeed)
	_, err := b.do(t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		_, _ = book(ctx, op)
		return book(ctx, op)
	})
	wantErr(t, err, store.ErrMisconfigured)

	_, err = newFixture(t, func(cfg *pgxpool.Config) { cfg.MaxConns = 1 }).do(t, key, book)
	wantErr(t, err, store.ErrMisconfigured)

	b.client = dedupetest.CloneClientWithStore(t, b.client, memstore.New())
	_, err = b.do(t, key, book)
	wantErr(t, err, store.ErrMisconfigured)
	b.wantEntries(t, 0)
}

// Some connection poolers need these modes.
func TestWorksWithoutPreparedStatements(t *testing.T) {
	t.Parallel()
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		b := newFixture(t, func(cfg *pgxpool.Config) { cfg.ConnConfig.DefaultQueryExecMode = mode })
		_, doErr := b.do(t, key, bookWithPgx(b, succeed))
		_, listErr := b.store.List(t.Context(), store.Query{Attention: true})
		_, sweepErr := b.store.Sweep(t.Context())
		wantErr(t, errors.Join(doErr, listErr, sweepErr), nil)
		b.wantEntries(t, 1)
	}
}

// An otherDriver simulates a different SQL driver by wrapping pgx and converting its errors with errorOf.
type otherDriver struct {
	driver.Connector

	errorOf func(code string) error
}

type otherConn struct {
	*stdlib.Conn

	driver otherDriver
}

type otherTx struct {
	driver.Tx

	driver otherDriver
}

func (d otherDriver) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := d.Connector.Connect(ctx)
	pgxConn, _ := conn.(*stdlib.Conn)
	return otherConn{pgxConn, d}, err
}

func (d otherDriver) convert(err error) error {
	if rejection, ok := errors.AsType[*pgconn.PgError](err); ok {
		return d.errorOf(rejection.Code)
	}
	return err
}

func (c otherConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	res, err := c.Conn.ExecContext(ctx, query, args)
	return res, c.driver.convert(err)
}

func (c otherConn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	tx, err := c.Conn.BeginTx(ctx, opts)
	return otherTx{tx, c.driver}, err
}

func (tx otherTx) Commit() error { return tx.driver.convert(tx.Tx.Commit()) }

// A bunError mimics the error type of bun's pgdriver, which exposes the SQLSTATE code through a Field method.
type bunError struct{ fields map[byte]string }

func (e bunError) Error() string { return "refused" }

func (e bunError) Field(name byte) string { return e.fields[name] }

func newBunError(code string) error { return bunError{map[byte]string{'C': code}} }

func withoutCode(string) error { return io.ErrNoProgress }

// execWith runs statement in SQLTx and returns the resulting state of the record. A rejected commit is treated as a
// permanent failure.
func (b fixture) execWith(t *testing.T, errorOf func(string) error, statement string) store.State {
	t.Helper()
	db := sql.OpenDB(otherDriver{stdlib.GetConnector(*b.pool.Config().ConnConfig), errorOf})
	defer func() { wantErr(t, db.Close(), nil) }()
	_, _ = b.do(t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		op.OnRejected(dedupe.Permanent)
		return postgres.SQLTx(ctx, op, db, func(tx *sql.Tx) (int64, error) {
			_, err := tx.ExecContext(ctx, statement)
			return 1, err
		})
	})
	rec, err := b.store.Load(t.Context(), key)
	wantErr(t, err, nil)
	return rec.State
}

func TestCommitByHandlerIsDetectedWithAnyDriver(t *testing.T) {
	t.Parallel()
	for statement, want := range map[string]store.State{
		`INSERT INTO entries (key) VALUES (''); COMMIT`: store.StateUnknown,
		`SELECT 1/0`: store.StateRetryable,
	} {
		if got := newFixture(t).execWith(t, withoutCode, statement); got != want {
			t.Errorf("%s: got %v, want %v", statement, got, want)
		}
	}
}

func TestRejectedCommitIsRecognizedWithBunDriver(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	b.atCommit(t, `RAISE unique_violation`)
	if got := b.execWith(t, newBunError, `INSERT INTO entries (key) VALUES ('')`); got != store.StateFailed {
		t.Errorf("got %v, want failed", got)
	}
}
