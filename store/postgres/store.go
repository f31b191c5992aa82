package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/skew"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres/internal/pgtable"
)

// A Store is a [store.Store] in PostgreSQL. It is safe for concurrent use. Make only one for each pool.
type Store struct {
	pool  *pgxpool.Pool
	table *pgtable.Table
	clock skew.Meter
	// slots limits the handlers' transactions. If they held every connection, no lease could be renewed.
	slots    chan struct{}
	ownsPool bool
}

// New returns a store on your pool, and never closes the pool. It makes no call.
//
// The first call looks up the table's schema on the pool, even if it is a [SendTx]. [Store.Check] does that in advance.
func New(pool *pgxpool.Pool) *Store {
	if pool == nil {
		return unfit("the pool is nil")
	}
	table := &pgtable.Table{Pool: pool, Name: tableName}
	return &Store{pool: pool, table: table, slots: make(chan struct{}, pool.Stat().MaxConns()-1)}
}

const selectProblems = `
SELECT coalesce(string_agg(advice, '; '), '') FROM (VALUES
	(current_setting('transaction_read_only')::boolean, 'the connection is read-only: connect to the primary'),
	(current_setting('synchronous_commit') = 'off', 'a crash would lose claims: set synchronous_commit to on'),
	(current_setting('server_encoding') <> 'UTF8', 'use a database with the encoding UTF8'),
	((SELECT relpersistence <> 'p' FROM pg_class WHERE oid = $1::text::regclass),
		'a crash would empty the table: run ALTER TABLE claimonce_records SET LOGGED'),
	(NOT (SELECT bool_and(has_table_privilege($1::text, p)) FROM unnest('{SELECT,INSERT,UPDATE}'::text[]) p),
		'grant SELECT, INSERT and UPDATE on claimonce_records')
) AS checks (wrong, advice) WHERE wrong`

// Check verifies that the table has the columns and indexes that this release needs, and can be written durably.
// Otherwise the error wraps [store.ErrSetup] and says what to do.
func (s *Store) Check(ctx context.Context) error {
	err := s.checkWrites(ctx)
	if err == nil {
		err = s.table.Check(ctx, schema())
	}
	if err != nil && !errors.Is(err, store.ErrSetup) {
		err = fmt.Errorf("%w; check that the server runs and can be reached, and the URL's host, port and sslmode", err)
	}
	return wrap("check", err)
}

func (s *Store) checkWrites(ctx context.Context) error {
	name, err := s.table.FullName(ctx)
	if err != nil {
		return err
	}
	var problems string
	if err := pgtable.Query(ctx, s.table.Reader(), selectProblems, []any{name}, &problems); err != nil {
		return err
	}
	if problems != "" {
		return fmt.Errorf("%w: %s", store.ErrSetup, problems)
	}
	return nil
}

// ClockSkew implements [store.SkewMeter].
func (s *Store) ClockSkew() (time.Duration, bool) { return s.clock.Ahead() }

func wrap(what string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("postgres: %s: %w", what, err)
}
