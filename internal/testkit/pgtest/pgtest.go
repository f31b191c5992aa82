package pgtest

import (
	"context"
	"crypto/rand"
	"errors"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// NewSchemaURL returns the connection URL of a new, empty schema. Other processes can use it too.
// The URL already has a query string, so append parameters with "&".
func NewSchemaURL(tb testing.TB) string {
	tb.Helper()
	srv, err := sharedServer()
	requireServer(tb, err)
	schema := "test_" + strings.ToLower(rand.Text())
	psql, err := findProgram("/usr/lib/postgresql/*/bin/psql")
	requireServer(tb, err)
	create := exec.CommandContext(tb.Context(), psql, //nolint:gosec // our own arguments
		"-X", "-h", srv.dir, "-U", "postgres", "-c", "CREATE SCHEMA "+schema, "postgres")
	if output, err := create.CombinedOutput(); err != nil {
		tb.Fatalf("creating a schema: %v: %s", err, output)
	}
	return "postgres:///postgres?user=postgres&pool_max_conns=8&host=" + srv.dir + "&search_path=" + schema
}

// DumpSchema backs up a schema created by [NewSchemaURL] and returns a function that restores the backup. It is safe to
// call while the schema is in use.
func DumpSchema(tb testing.TB, address string) (restore func()) {
	tb.Helper()
	parsed, err := url.Parse(address)
	requireServer(tb, err)
	query := parsed.Query()
	file := filepath.Join(tb.TempDir(), "backup")
	run := func(name string, args ...string) {
		tb.Helper()
		program, err := findProgram("/usr/lib/postgresql/*/bin/" + name)
		requireServer(tb, err)
		args = append([]string{"-h", query.Get("host"), "-U", "postgres", "-d", "postgres"}, args...)
		command := exec.CommandContext(tb.Context(), program, args...) //nolint:gosec // our own arguments
		if output, err := command.CombinedOutput(); err != nil {
			tb.Fatalf("%s: %v: %s", name, err, output)
		}
	}
	run("pg_dump", "--format=custom", "--schema", query.Get("search_path"), "--file", file)
	return func() { run("pg_restore", "--clean", "--single-transaction", file) }
}

func requireServer(tb testing.TB, err error) {
	tb.Helper()
	if errors.Is(err, errNotInstalled) && os.Getenv("CI") != "true" {
		tb.Skip(err)
	}
	if err != nil {
		tb.Fatal(err)
	}
}

// StartWithScript runs a script that starts a dedicated server for one test, and returns the server's directory. See
// runServerScript for the requirements on the script.
func StartWithScript(tb testing.TB, program, script, arg string) string {
	tb.Helper()
	srv, err := runServerScript(program, script, arg)
	requireServer(tb, err)
	tb.Cleanup(func() { _ = srv.lifeline.Close() })
	return srv.dir
}

// OpenPool returns a pool that is closed when the test ends. Pass pgxpool.New as open.
func OpenPool[P interface{ Close() }](tb testing.TB, open func(context.Context, string) (P, error), address string) P {
	tb.Helper()
	pool, err := open(tb.Context(), address)
	requireServer(tb, err)
	tb.Cleanup(pool.Close)
	return pool
}

// querier and execer are the subsets of pgxpool.Pool's methods that this package uses.
type querier[R any] interface {
	QueryRow(ctx context.Context, query string, args ...any) R
}

type execer[R any] interface {
	Exec(ctx context.Context, statement string, args ...any) (R, error)
}

// MustExec executes SQL statements and fails the test on error.
func MustExec[R any](tb testing.TB, pool execer[R], statement string, args ...any) {
	tb.Helper()
	if _, err := pool.Exec(tb.Context(), statement, args...); err != nil {
		tb.Fatalf("%s: %v", statement, err)
	}
}

// QueryValue runs a query that must return one value.
func QueryValue[T any, R interface{ Scan(dest ...any) error }](
	tb testing.TB, pool querier[R], query string, args ...any,
) (v T) {
	tb.Helper()
	if err := pool.QueryRow(tb.Context(), query, args...).Scan(&v); err != nil {
		tb.Fatalf("%s: %v", query, err)
	}
	return v
}
