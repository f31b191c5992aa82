package main

import (
	"context"
	"math/rand/v2"
	"path/filepath"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store/postgres"
)

// A database is the PostgreSQL server that holds the records and the ledger when -postgres is set.
type database struct {
	server  *pgtest.CrashableServer
	version string
	pool    *pgxpool.Pool // bypasses the proxy
	proxy   *postgresProxy
	crashes int
}

// openPostgres starts the server and its proxy, and creates the tables.
func (bed *testbed) openPostgres(ctx context.Context) error {
	server, err := pgtest.StartCrashableServer()
	if err != nil {
		return err
	}
	bed.cleanups = append(bed.cleanups, server.Stop)
	pool, err := pgxpool.New(ctx, server.URL())
	if err != nil {
		return err
	}
	bed.cleanups = append(bed.cleanups, pool.Close)
	socket := filepath.Join(pool.Config().ConnConfig.Host, ".s.PGSQL.5432")
	proxy, err := startPostgresProxy(ctx, socket, bed.storeFaults)
	if err != nil {
		return err
	}
	bed.cleanups = append(bed.cleanups, func() { _ = proxy.listener.Close() })
	bed.store = postgres.New(pool)
	bed.db = &database{server: server, pool: pool, proxy: proxy}
	if _, err := postgres.Migrate(ctx, pool); err != nil {
		return err
	}
	if _, err := pool.Exec(ctx, createLedgerSQL); err != nil {
		return err
	}
	return pool.QueryRow(ctx, "SHOW server_version").Scan(&bed.db.version)
}

// crashRepeatedly crashes the server every 10 to 30 seconds until ctx is done. Unless it returns an error, it leaves
// the server running.
func (d *database) crashRepeatedly(ctx context.Context, rng *rand.Rand) error {
	for backoff.Sleep(ctx, time.Duration(10_000+rng.IntN(20_000))*time.Millisecond) {
		if err := d.server.CrashAndRestart(); err != nil {
			return err
		}
		d.pool.Reset() // The final checks don't retry, so they must not get a broken connection.
		d.crashes++
	}
	return nil
}
