// Package pooltest complements package pgtest with the test helpers that depend on pgx: connection pools, a primary
// with a standby, and a migration test suite.
package pooltest

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/testkit/pgtest"
)

// Pool returns a pool on a new, empty schema.
func Pool(tb testing.TB) *pgxpool.Pool {
	tb.Helper()
	return Connect(tb, pgtest.NewSchemaURL(tb))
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
