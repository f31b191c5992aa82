package main

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/triage"
)

// selectFreeConnections returns how many connections the limits of the server, the role and the database leave for this
// command, including the one that asks. Every role can see the database and the user of other sessions:
// https://www.postgresql.org/docs/current/monitoring-stats.html#MONITORING-STATS-VIEWS
const selectFreeConnections = `
SELECT least(
	current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
		- coalesce(current_setting('reserved_connections', true)::int, 0) - count(*),
	(SELECT nullif(rolconnlimit, -1) FROM pg_roles WHERE rolname = session_user)
		- count(*) FILTER (WHERE usename = session_user),
	(SELECT nullif(datconnlimit, -1) FROM pg_database WHERE datname = current_database())
		- count(*) FILTER (WHERE datname = current_database())
) FROM pg_stat_activity WHERE datname IS NOT NULL AND pid <> pg_backend_pid()`

// openPool returns a pool with a connection for each concurrent call of a bulk command, because pgx's default can be as
// small as four. It grows beyond that default only into half of the free connections, so that workers can still
// connect, and not at all if the URL sets the size. Connections are opened only when they are needed.
func openPool(ctx context.Context, cfg *pgxpool.Config) (*pgxpool.Pool, error) {
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil || setsPoolSize(cfg.ConnString()) {
		return pool, err
	}
	size := min(freeConnections(ctx, pool)/2, triage.MaxConcurrentKeys)
	if size <= cfg.MaxConns {
		return pool, nil
	}
	pool.Close() // A pool cannot be resized.
	cfg = cfg.Copy()
	cfg.MaxConns = size
	return pgxpool.NewWithConfig(ctx, cfg)
}

// setsPoolSize parses the URL again, because pgxpool removes its own settings from the parameters.
func setsPoolSize(url string) bool {
	cfg, err := pgconn.ParseConfig(url)
	return err == nil && cfg.RuntimeParams["pool_max_conns"] != ""
}

// freeConnections returns 0 if the server doesn't say. If it is unreachable, the command's own first call reports that.
func freeConnections(ctx context.Context, pool *pgxpool.Pool) (free int32) {
	const timeout = 3 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := pool.QueryRow(ctx, selectFreeConnections).Scan(&free); err != nil {
		return 0
	}
	return free
}
