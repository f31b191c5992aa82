package pgtest

import (
	"crypto/rand"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
)

// URL returns the connection URL of a new, empty schema. Other processes can use it too. It already has a query.
func URL(tb testing.TB) string {
	tb.Helper()
	srv, err := shared()
	need(tb, err)
	schema := "test_" + strings.ToLower(rand.Text())
	address := "postgres:///postgres?user=postgres&pool_max_conns=8&host=" + srv.dir + "&search_path=" + schema
	pool := Connect(tb, address)
	defer pool.Close()
	Exec(tb, pool, "CREATE SCHEMA "+schema)
	return address
}

func need(tb testing.TB, err error) {
	tb.Helper()
	if errors.Is(err, errNotInstalled) && os.Getenv("CI") != "true" {
		tb.Skip(err)
	}
	if err != nil {
		tb.Fatal(err)
	}
}

// Pool returns a pool on a new, empty schema.
func Pool(tb testing.TB) *pgxpool.Pool {
	tb.Helper()
	return Connect(tb, URL(tb))
}

// Connect returns a pool that is closed when the test ends.
func Connect(tb testing.TB, address string, edits ...func(*pgxpool.Config)) *pgxpool.Pool {
	tb.Helper()
	cfg, err := pgxpool.ParseConfig(address)
	if err != nil {
		tb.Fatal(err)
	}
	for _, edit := range edits {
		edit(cfg)
	}
	pool, err := pgxpool.NewWithConfig(tb.Context(), cfg)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(pool.Close)
	return pool
}

// Exec runs statements that must succeed.
func Exec(tb testing.TB, pool *pgxpool.Pool, statement string, args ...any) {
	tb.Helper()
	if _, err := pool.Exec(tb.Context(), statement, args...); err != nil {
		tb.Fatalf("%s: %v", statement, err)
	}
}

// Value runs a query that must return one value.
func Value[T any](tb testing.TB, pool *pgxpool.Pool, query string, args ...any) (v T) {
	tb.Helper()
	if err := pool.QueryRow(tb.Context(), query, args...).Scan(&v); err != nil {
		tb.Fatalf("%s: %v", query, err)
	}
	return v
}
