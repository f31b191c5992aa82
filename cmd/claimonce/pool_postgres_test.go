//go:build integration

package main

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
)

// The server is the test's own, because other tests would change the number of free connections.
func TestPostgresPoolGrowsOnlyIntoHalfOfTheFreeConnections(t *testing.T) {
	t.Parallel()
	pgtest.NewSchemaURL(t) // This skips the test if PostgreSQL is not installed.

	server, stop, err := pgtest.StartServer("-c max_connections=43") // Three are reserved for superusers.
	basetest.Must(t, err)
	t.Cleanup(stop)
	admin := pgtest.OpenPool(t, pgxpool.New, server+"&pool_max_conns=40")
	for _, statement := range []string{
		`CREATE ROLE ann LOGIN`, `CREATE ROLE limited LOGIN CONNECTION LIMIT 20`,
		`CREATE ROLE single LOGIN CONNECTION LIMIT 1`, `CREATE DATABASE small CONNECTION LIMIT 15`,
	} {
		pgtest.MustExec(t, admin, statement)
	}
	wantSize := func(address string, want int) {
		t.Helper()
		cfg := orPanic(pgxpool.ParseConfig(address))
		pool, err := openPool(t.Context(), cfg)
		basetest.Must(t, err)
		defer pool.Close()
		basetest.Must(t, pool.Ping(t.Context()))
		basetest.WantEqual(t, address, int(pool.Stat().MaxConns()), want)
	}
	orDefault := func(size int) int { return max(size, 4, runtime.NumCPU()) }

	wantSize(server+"&user=ann", orDefault(16))
	wantSize(server+"&user=limited", orDefault(10))
	wantSize(server+"&user=single", orDefault(0))
	wantSize(server+"&user=ann&dbname=small", orDefault(7))
	for _, size := range []int{1, 4, 30} {
		wantSize(fmt.Sprint(server, "&pool_max_conns=", size), size)
	}
	wantSize("pool_max_conns=4 user=ann dbname=postgres host="+admin.Config().ConnConfig.Host, 4)
	for range 34 {
		t.Cleanup(orPanic(admin.Acquire(t.Context())).Release)
	}
	wantSize(server+"&user=postgres", orDefault(0))
}
