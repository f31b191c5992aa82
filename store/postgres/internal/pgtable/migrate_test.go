//go:build integration

package pgtable_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres/internal/pgtable"
	"github.com/claimonce/claimonce/store/postgres/internal/pooltest"
)

// release returns the schema of a fictitious release with the given number of migrations. The first creates a table,
// the second adds a column, and the third adds an index.
func release(migrations int) pgtable.Schema {
	return pgtable.Schema{
		Table: "notes",
		Files: fstest.MapFS{
			"001.sql": {Data: []byte(`CREATE TABLE notes (id serial PRIMARY KEY, body text)`)},
			"002.sql": {Data: []byte(`ALTER TABLE notes ADD urgent boolean NOT NULL DEFAULT false`)},
			"003.sql": {Data: []byte(`CREATE INDEX CONCURRENTLY notes_urgent ON notes (id) WHERE urgent`)},
		},
		Migrations: []pgtable.Migration{
			{
				File:    "001.sql",
				Columns: []pgtable.Column{{Name: "id", Type: "integer NOT NULL"}, {Name: "body", Type: "text"}},
				Indexes: []pgtable.Index{{Name: "notes_pkey", Unique: true, Using: "btree (id)"}},
			},
			{File: "002.sql", Columns: []pgtable.Column{{Name: "urgent", Type: "boolean NOT NULL"}}},
			{File: "003.sql", Indexes: []pgtable.Index{{Name: "notes_urgent", Using: "btree (id) WHERE urgent"}}},
		}[:migrations],
	}
}

const insertNote = `INSERT INTO notes (body) VALUES ('') RETURNING id`

func migrate(t *testing.T, pool *pgxpool.Pool, s pgtable.Schema, want ...string) {
	t.Helper()
	if added, err := s.Migrate(t.Context(), pool); err != nil || !slices.Equal(added, want) {
		t.Errorf("got %q and error %v, want %q", added, err, want)
	}
}

// wantCheck asserts that Check fails with an ErrMisconfigured that contains advice, or succeeds if advice is empty.
func wantCheck(t *testing.T, pool *pgxpool.Pool, s pgtable.Schema, advice string) {
	t.Helper()
	err := (&pgtable.Table{Pool: pool, Name: s.Table}).Check(t.Context(), s)
	if advice == "" && err != nil {
		t.Errorf("got %v, want no error", err)
	}
	if advice != "" && (!errors.Is(err, store.ErrMisconfigured) || !strings.Contains(err.Error(), advice)) {
		t.Errorf("got %v, want ErrMisconfigured with %q", err, advice)
	}
}

// openWrite simulates a worker by writing to the table in a transaction, which it returns uncommitted.
func openWrite(t *testing.T, pool *pgxpool.Pool) pgx.Tx {
	t.Helper()
	tx, err := pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	pgtest.MustExec(t, tx, insertNote)
	return tx
}

// awaitBlockedBy waits until tx blocks another backend and returns that backend's PID.
func awaitBlockedBy(t *testing.T, pool *pgxpool.Pool, tx pgx.Tx) int {
	t.Helper()
	const blocked = `SELECT coalesce(min(pid), 0) FROM pg_stat_activity WHERE $1 = ANY (pg_blocking_pids(pid))`
	for !t.Failed() {
		if pid := pgtest.QueryValue[int](t, pool, blocked, tx.Conn().PgConn().PID()); pid != 0 {
			return pid
		}
		backoff.Sleep(t.Context(), 10*time.Millisecond)
	}
	return 0
}

func TestOldAndNewReleasesCanShareTable(t *testing.T) {
	t.Parallel()
	pool := pooltest.Connect(t, pgtest.NewSchemaURL(t), func(cfg *pgxpool.Config) { cfg.MaxConns = 1 })
	migrate(t, pool, release(1), "001.sql")
	pgtest.QueryValue[int](t, pool, insertNote) // Prepare the statement, as a worker on the old release would.
	wantCheck(t, pool, release(3), "migration 002.sql has not run")
	wantCheck(t, pool, release(3), "migration 003.sql has not run")

	migrate(t, pool, release(3), "002.sql", "notes_urgent")
	pgtest.QueryValue[int](t, pool, insertNote)
	wantCheck(t, pool, release(1), "")
	migrate(t, pool, release(1))
	wantCheck(t, pool, release(3), "")
}

func TestConcurrentUpgradesApplyMigrationsOnce(t *testing.T) {
	testConcurrentUpgrade(t, pgtest.NewSchemaURL)
}

func TestConcurrentUpgradesApplyMigrationsOnceBehindPgBouncer(t *testing.T) {
	basetest.SkipIfShort(t)
	testConcurrentUpgrade(t, pgtest.PgBouncerURL)
}

func testConcurrentUpgrade(t *testing.T, newURL func(testing.TB) string) {
	t.Parallel()
	pool := pooltest.Connect(t, newURL(t))
	migrate(t, pool, release(1), "001.sql")
	added := make([][]string, 4)
	var processes sync.WaitGroup
	for i := range added {
		processes.Go(func() {
			var err error
			added[i], err = release(3).Migrate(t.Context(), pool)
			if err != nil {
				t.Error(err)
			}
		})
	}
	processes.Wait()
	if got, want := slices.Concat(added...), []string{"002.sql", "notes_urgent"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestWorkersWriteWhileAMigrationWaitsForALongTransaction(t *testing.T) {
	t.Parallel()
	pool := pooltest.Pool(t)
	migrate(t, pool, release(1), "001.sql")
	for i, added := range []string{"002.sql", "notes_urgent"} {
		long := openWrite(t, pool)
		var migration sync.WaitGroup
		migration.Go(func() { migrate(t, pool, release(i+2), added) })
		awaitBlockedBy(t, pool, long)
		if err := pgtable.ScanRow(t.Context(), pool, insertNote, nil, new(int)); err != nil {
			t.Errorf("%s: %v", added, err)
		}
		if err := long.Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
		migration.Wait()
	}
}

func TestMigrateRebuildsIndexAfterInterruptedBuild(t *testing.T) {
	t.Parallel()
	pool := pooltest.Pool(t)
	migrate(t, pool, release(2), "001.sql", "002.sql")
	long := openWrite(t, pool)
	var migration sync.WaitGroup
	migration.Go(func() {
		if _, err := release(3).Migrate(t.Context(), pool); err == nil {
			t.Error("got no error from an interrupted migration")
		}
	})
	pgtest.MustExec(t, pool, `SELECT pg_cancel_backend($1)`, awaitBlockedBy(t, pool, long))
	migration.Wait()
	if err := long.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantCheck(t, pool, release(2), "")
	wantCheck(t, pool, release(3), "the index notes_urgent is invalid")
	migrate(t, pool, release(3), "notes_urgent")
}

func TestManualSchemaChangesAreReportedButNotReverted(t *testing.T) {
	t.Parallel()
	const dropKey = `ALTER TABLE notes DROP CONSTRAINT notes_pkey, `
	for change, advice := range map[string]string{
		`ALTER TABLE notes DROP body`:                  "the column body is missing: use ALTER TABLE",
		`ALTER TABLE notes ALTER body TYPE varchar(9)`: "body is character varying(9), not text",
		`ALTER TABLE notes ALTER body SET NOT NULL`:    "body is text NOT NULL, not text",
		`ALTER TABLE notes ADD owner text NOT NULL`:    "the added column owner rejects every insert",
		dropKey + `ADD PRIMARY KEY (id, urgent)`:       "the index notes_pkey differs from 001.sql",
		dropKey + `ADD PRIMARY KEY (id) DEFERRABLE`:    "the index notes_pkey differs from 001.sql",

		`DROP INDEX notes_urgent; CREATE INDEX notes_urgent ON notes (id)`: "notes_urgent differs from 003.sql",

		// These are harmless.
		`ALTER TABLE notes ADD owner text NOT NULL DEFAULT ''; CREATE INDEX ON notes (owner)`:  "",
		`ALTER INDEX notes_urgent SET (fillfactor = 70); ALTER INDEX notes_urgent RENAME TO x`: "",
		`SET quote_all_identifiers = on`: "",
	} {
		pool := pooltest.Connect(t, pgtest.NewSchemaURL(t), func(cfg *pgxpool.Config) { cfg.MaxConns = 1 })
		migrate(t, pool, release(3), "001.sql", "002.sql", "notes_urgent")
		pgtest.MustExec(t, pool, change)
		wantCheck(t, pool, release(3), advice) // Check first, since Migrate may reconnect and lose the SET.
		added, err := release(3).Migrate(t.Context(), pool)
		if len(added) > 0 || errors.Is(err, store.ErrMisconfigured) != (advice != "") {
			t.Errorf("%s: got %q and error %v", change, added, err)
		}
		wantCheck(t, pool, release(3), advice)
	}
}

func TestMigrateRequiresOwnershipOnlyToChangeSchema(t *testing.T) {
	t.Parallel()
	address := pgtest.NewSchemaURL(t)
	migrate(t, pooltest.Connect(t, address), release(1), "001.sql")
	worker := pooltest.Connect(t, address+"&role=pg_write_all_data")
	migrate(t, worker, release(1))
	_, err := release(2).Migrate(t.Context(), worker)
	if !errors.Is(err, store.ErrMisconfigured) || !strings.Contains(err.Error(), "as the table's owner") {
		t.Errorf("got %v, want ErrMisconfigured with advice to migrate as the table's owner", err)
	}
}

// The error must suggest checking the search_path before creating a table. If the table exists in another schema, a new
// one would be empty, so duplicates of finished operations would run again.
func TestMissingTableErrorMentionsSearchPathFirst(t *testing.T) {
	t.Parallel()
	err := (&pgtable.Table{Pool: pooltest.Pool(t), Name: "notes"}).Check(t.Context(), release(1))
	before, _, _ := strings.Cut(fmt.Sprint(err), "claimonce table create")
	if !strings.Contains(before, "search_path") {
		t.Errorf("got %v, want it to mention search_path before suggesting a new table", err)
	}
}
