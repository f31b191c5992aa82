package pooltest

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store"
)

// A MigrationSuite tests the migrations of one table. The postgres and pgaudit packages each run it with their own SQL
// files and functions.
type MigrationSuite struct {
	Table   string
	Files   fs.FS
	Migrate func(context.Context, *pgxpool.Pool) ([]string, error)
	Check   func(context.Context, *pgxpool.Pool) error
}

// Run verifies that the SQL files, Migrate and Check are consistent with each other.
func (m MigrationSuite) Run(t *testing.T) {
	for name, test := range map[string]func(*testing.T){
		"concurrent migrations run each file once": m.testRunsOnce,
		"externally migrated table is up to date":  m.testExternalTool,
		"each column is checked":                   m.testChecksColumns,
		"each missing or invalid index is rebuilt": m.testRebuildsIndexes,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

func (m MigrationSuite) fileNames() []string {
	names, _ := fs.Glob(m.Files, "*") // It fails only for a malformed pattern.
	return names
}

func (m MigrationSuite) testRunsOnce(t *testing.T) {
	pool := Pool(t)
	added := make([][]string, pool.Config().MaxConns)
	var processes sync.WaitGroup
	for i := range added {
		processes.Go(func() {
			var err error
			added[i], err = m.Migrate(t.Context(), pool)
			if err != nil {
				t.Error(err)
			}
		})
	}
	processes.Wait()
	if got := slices.Concat(added...); !slices.Equal(got, m.fileNames()) {
		t.Errorf("got %q, want %q", got, m.fileNames())
	}
	if err := m.Check(t.Context(), pool); err != nil {
		t.Error(err)
	}
}

// poolMigratedFromFiles returns a pool whose table was created by running the SQL files directly, without Migrate.
func (m MigrationSuite) poolMigratedFromFiles(t *testing.T) *pgxpool.Pool {
	pool := Pool(t)
	for _, name := range m.fileNames() {
		m.wantAdvice(t, pool, "claimonce table create")
		statements, err := fs.ReadFile(m.Files, name)
		if err != nil {
			t.Fatal(err)
		}
		pgtest.MustExec(t, pool, string(statements))
	}
	return pool
}

func (m MigrationSuite) testExternalTool(t *testing.T) {
	pool := m.poolMigratedFromFiles(t)
	added, err := m.Migrate(t.Context(), pool)
	if err := errors.Join(err, m.Check(t.Context(), pool)); err != nil || len(added) > 0 {
		t.Errorf("got %q and error %v, want nothing to add", added, err)
	}
}

func (m MigrationSuite) testChecksColumns(t *testing.T) {
	pool := m.poolMigratedFromFiles(t)
	const columns = `SELECT array_agg(attname::text) FROM pg_attribute
		WHERE attrelid = $1::text::regclass AND attnum > 0`
	const rename = `ALTER TABLE %s RENAME %s TO %s`
	for _, name := range pgtest.QueryValue[[]string](t, pool, columns, m.Table) {
		pgtest.MustExec(t, pool, fmt.Sprintf(rename, m.Table, name, "other"))
		m.wantAdvice(t, pool, "the column "+name+" is missing")
		pgtest.MustExec(t, pool, fmt.Sprintf(rename, m.Table, "other", name))
	}
}

func (m MigrationSuite) testRebuildsIndexes(t *testing.T) {
	pool := m.poolMigratedFromFiles(t)
	const indexes = `SELECT array_agg(indexdef ORDER BY indexname) FROM pg_indexes WHERE schemaname = current_schema`
	want := pgtest.QueryValue[[]string](t, pool, indexes)
	const names = `SELECT array_agg(indexname::text) FROM pg_indexes WHERE schemaname = current_schema`
	for _, name := range pgtest.QueryValue[[]string](t, pool, names) {
		pgtest.MustExec(t, pool, fmt.Sprintf(
			`ALTER TABLE %s DROP CONSTRAINT IF EXISTS %[2]s; DROP INDEX IF EXISTS %[2]s`,
			m.Table, name))
		m.wantIndexRebuilt(t, pool, name, "is missing")
		pgtest.MustExec(t, pool, `UPDATE pg_index SET indisvalid = false WHERE indexrelid = $1::text::regclass`, name)
		m.wantIndexRebuilt(t, pool, name, "is invalid")
	}
	if got := pgtest.QueryValue[[]string](t, pool, indexes); !slices.Equal(got, want) {
		t.Errorf("got indexes %q, want those created by the migration files: %q", got, want)
	}
}

func (m MigrationSuite) wantIndexRebuilt(t *testing.T, pool *pgxpool.Pool, index, problem string) {
	t.Helper()
	m.wantAdvice(t, pool, "the index "+index+" "+problem)
	if added, err := m.Migrate(t.Context(), pool); err != nil || !slices.Equal(added, []string{index}) {
		t.Errorf("got %q and error %v, want %s", added, err, index)
	}
}

func (m MigrationSuite) wantAdvice(t *testing.T, pool *pgxpool.Pool, advice string) {
	t.Helper()
	if err := m.Check(t.Context(), pool); !errors.Is(err, store.ErrMisconfigured) ||
		!strings.Contains(err.Error(), advice) {
		t.Errorf("got %v, want ErrMisconfigured with %q", err, advice)
	}
}
