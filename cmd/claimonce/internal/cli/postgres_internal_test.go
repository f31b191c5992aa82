package cli

import (
	"context"
	"net"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestPostgresPoolHasEightConnectionsUnlessTheURLSetsItsSize(t *testing.T) {
	t.Parallel()
	const server = "postgres://ann@127.0.0.1/shop"
	for address, want := range map[string]int32{
		server: 8, server + "?pool_max_conns=1": 1, server + "?pool_max_conns=30": 30,
		"pool_max_conns=4 user=ann host=127.0.0.1": 4,
	} {
		cfg, err := pgxpool.ParseConfig(address)
		basetest.Must(t, err)
		cfg.ConnConfig.DialFunc = func(context.Context, string, string) (net.Conn, error) {
			t.Error("got a connection, want none before the pool is used")
			return nil, net.ErrClosed
		}
		pool, err := openPool(t.Context(), cfg)
		basetest.Must(t, err)
		basetest.WantEqual(t, address, pool.Stat().MaxConns(), want)
		pool.Close()
	}
}
