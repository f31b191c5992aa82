package root

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// defaultPoolSize is fixed, because the server cannot tell how many connections a pooler in front of it allows. pgx's
// own default depends on the number of CPUs, so it can be too small for a bulk command or too large for the pooler.
const defaultPoolSize = 8

// openPool returns a pool of defaultPoolSize, unless the URL sets the size. It opens connections only when needed.
func openPool(ctx context.Context, cfg *pgxpool.Config) (*pgxpool.Pool, error) {
	if !setsPoolSize(cfg.ConnString()) {
		cfg.MaxConns = defaultPoolSize
	}
	return pgxpool.NewWithConfig(ctx, cfg)
}

// setsPoolSize parses the URL again, because pgxpool removes its own settings from the parameters.
func setsPoolSize(url string) bool {
	cfg, err := pgconn.ParseConfig(url)
	return err == nil && cfg.RuntimeParams["pool_max_conns"] != ""
}
