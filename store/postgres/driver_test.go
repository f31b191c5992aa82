//go:build integration

package postgres_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
)

// An otherDriver is pgx with errors of another type.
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
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		return d.errorOf(refusal.Code)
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

// A bunError has the method of the errors of bun's pgdriver.
type bunError struct{ fields map[byte]string }

func (e bunError) Error() string          { return "refused" }
func (e bunError) Field(name byte) string { return e.fields[name] }

func likeBun(code string) error { return bunError{map[byte]string{'C': code}} }
func withoutCode(string) error  { return io.ErrNoProgress }

// execWith runs a statement in SQLTx, and returns the record's state. A rejection fails for good.
func (b bank) execWith(t *testing.T, errorOf func(string) error, statement string) store.State {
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

func TestOwnCommitIsNoticedWithAnyDriver(t *testing.T) {
	t.Parallel()
	for statement, want := range map[string]store.State{
		`INSERT INTO entries (key) VALUES (''); COMMIT`: store.StateUnknown,
		`SELECT 1/0`: store.StateRetryable,
	} {
		if got := newBank(t).execWith(t, withoutCode, statement); got != want {
			t.Errorf("%s: got %v, want %v", statement, got, want)
		}
	}
}

func TestRejectionIsRecognisedWithBunsDriver(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	b.atCommit(t, `RAISE unique_violation`)
	if got := b.execWith(t, likeBun, `INSERT INTO entries (key) VALUES ('')`); got != store.StateFailed {
		t.Errorf("got %v, want failed", got)
	}
}
