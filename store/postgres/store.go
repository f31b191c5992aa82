package postgres

import (
	"cmp"
	"context"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/stdext/inheritedlog"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/internal/clockskew"
	"github.com/claimonce/claimonce/store/postgres/internal/pgtable"
)

// A Store is a [store.Store] in PostgreSQL. It is safe for concurrent use. Make only one for each pool.
//
// Invariants:
//   - Load and CompareAndSwap return a record that a caller may act on only once a synchronous standby has it,
//     if there is one.
//   - Handlers' transactions hold at most all but one of the pool's connections, so leases can still be renewed.
//   - The store keeps the table that it found at its first call, whatever search_path a later transaction has.
//   - A record of a newer schema is never replaced or swept.
type Store struct {
	pool         *pgxpool.Pool
	table        *pgtable.Table
	clockSkew    clockskew.Estimator
	log          *slog.Logger
	sweepMonitor noSweeperWarningState
	// txSlots limits the handlers' transactions. If they held every connection, no lease could be renewed.
	txSlots  chan struct{}
	ownsPool bool
}

// New returns a store on your pool, and never closes the pool. It makes no call.
//
// The first call looks up the table's schema on the pool, even if it is a [SendTx]. [Store.Check] does that in advance.
func New(pool *pgxpool.Pool) *Store {
	if pool == nil {
		return newMisconfiguredStore("the pool is nil")
	}
	table := &pgtable.Table{Pool: pool, Name: tableName}
	return &Store{
		pool: pool, table: table, log: inheritedlog.New(), txSlots: make(chan struct{}, pool.Stat().MaxConns()-1),
	}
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
// Otherwise the error wraps [store.ErrMisconfigured] and says what to do.
func (s *Store) Check(ctx context.Context) error {
	err := s.checkWritable(ctx)
	if err == nil {
		err = s.table.Check(ctx, schema())
	}
	if err == nil { // The first claim must know the database's clock.
		_, err = s.runRecordQuery(ctx, s.pool, selectRecord, []byte{})
	}
	if err != nil && !errors.Is(err, store.ErrMisconfigured) {
		err = fmt.Errorf("%w; check that the server runs and can be reached, and the URL's host, port and sslmode", err)
	}
	return wrapError("check", err)
}

func (s *Store) checkWritable(ctx context.Context) error {
	name, err := s.table.FullName(ctx)
	if err != nil {
		return err
	}
	var problems string
	if err := pgtable.ScanRow(ctx, s.table.Reader(), selectProblems, []any{name}, &problems); err != nil {
		return err
	}
	if problems != "" {
		return fmt.Errorf("%w: %s", store.ErrMisconfigured, problems)
	}
	return nil
}

// Describe implements [store.Store].
func (s *Store) Describe() store.Capabilities {
	return store.Capabilities{
		Name: "PostgreSQL", List: s.List, Check: s.Check, ClockSkew: s.clockSkew.Estimate, Size: s.Size,
		InheritLogger: inheritedlog.TargetSetter(s.log),
	}
}

func wrapError(what string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("postgres: %s: %w", what, err)
}

// Database returns a store with a pool of its own. It waits for no connection. To share your pool, use [New].
// The URL may set the pool's size, as in postgres://app@db:5432/shop?pool_max_conns=20.
//
// A consumer calls [Store.Check] at its start. Elsewhere, call it yourself to learn of a misconfiguration before the
// first request does. PostgreSQL has no TTL, so let at least one process call [Store.RunSweeper].
func Database(url string) *Store {
	const form = "write postgres://user@host:5432/database"
	if url == "" { // pgx would use the local server, but an unset variable is more likely.
		return newMisconfiguredStore("the URL is empty; " + form)
	}
	cfg, err := pgxpool.ParseConfig(url)
	if err != nil { // pgx cannot always hide the password of a malformed URL.
		return newMisconfiguredStore("the URL is invalid, or names a file that cannot be read; " + form)
	}
	cfg.ConnConfig.ConnectTimeout = cmp.Or(cfg.ConnConfig.ConnectTimeout, pgtable.CallTimeout)
	pool, err := pgxpool.NewWithConfig(context.Background(), cfg)
	if err != nil {
		return newMisconfiguredStore(err.Error())
	}
	s := New(pool)
	s.ownsPool = true
	return s
}

// newMisconfiguredStore returns a store whose calls all fail.
func newMisconfiguredStore(why string) *Store {
	table := &pgtable.Table{Name: tableName, ConfigErr: fmt.Errorf("%w: %s", store.ErrMisconfigured, why)}
	return &Store{table: table, log: inheritedlog.New()}
}

// Close closes the pool that [Database] has made, and waits for its calls. A process that ends need not call it.
// No consumer closes its store, because others may share it.
func (s *Store) Close() {
	if s.ownsPool {
		s.pool.Close()
	}
}

const tableName = "claimonce_records"

//go:embed migrations/*.sql
var migrationFiles embed.FS

// Migrations returns the numbered SQL files that create and upgrade the table, for your own migration tool.
// Apply each once, in the order of their names. A released file never changes.
func Migrations() fs.FS {
	files, _ := fs.Sub(migrationFiles, "migrations") // It fails only for a malformed name.
	return files
}

// Migrate creates the table, or adds the columns and indexes that it lacks. It returns the names of the files and
// indexes that it has added. If a difference remains that an operator must fix, the error wraps
// [github.com/claimonce/claimonce/store.ErrMisconfigured].
//
// Several processes may call it at once, beside running workers of this or an older release. To change the table, the
// pool's role must own it, and Migrate opens one connection beyond the pool's size. An index of a large table takes
// long to build, and only ctx limits that. If Migrate is interrupted, call it again.
func Migrate(ctx context.Context, pool *pgxpool.Pool) (added []string, err error) {
	added, err = schema().Migrate(ctx, pool)
	return added, wrapError("migrate", err)
}

// schema lists what each file adds. Read the rules of [pgtable.Schema] before you add a migration.
func schema() pgtable.Schema {
	return pgtable.Schema{Table: tableName, Files: Migrations(), Migrations: []pgtable.Migration{{
		File: "001_create_claimonce_records.sql",
		Columns: []pgtable.Column{
			{Name: "id", Type: "bytea NOT NULL"},
			{Name: "tenant", Type: "text GENERATED"},
			{Name: "operation", Type: "text GENERATED"},
			{Name: "key", Type: "text GENERATED"},
			{Name: "state", Type: "text GENERATED"},
			{Name: "needs_attention", Type: "boolean NOT NULL"},
			{Name: "awaits_relay", Type: "boolean NOT NULL"},
			{Name: "claimed_at", Type: "timestamp with time zone"},
			{Name: "expires_at", Type: "timestamp with time zone"},
			{Name: "sweep_after", Type: "timestamp with time zone NOT NULL"},
			{Name: "record", Type: "jsonb NOT NULL"},
		},
		Indexes: []pgtable.Index{
			{Name: "claimonce_records_pkey", Unique: true, Using: "btree (id)"},
			{Name: "claimonce_records_sweep", Using: "btree (sweep_after)"},
			{Name: "claimonce_records_attention", Using: "btree (id) WHERE needs_attention"},
			{Name: "claimonce_records_relay", Using: "btree (id) WHERE awaits_relay"},
		},
	}}}
}
