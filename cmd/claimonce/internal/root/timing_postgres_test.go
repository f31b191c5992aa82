//go:build integration

package root_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store/postgres"
)

// The server is real, but the clock is fake. It stands still while a goroutine waits for a socket, so only the delay of
// each round trip counts.
func TestPostgresKeepsUpWithALargeInput(t *testing.T) {
	basetest.SkipIfShort(t)
	pgtest.NewSchemaURL(t) // The server must start outside the bubble.
	timeInterfaces(t, func(e *discardEnv) {
		e.env["CLAIMONCE_POSTGRES"] = strings.Replace(pgtest.NewSchemaURL(e.t), "_conns=8", "_conns=16", 1)
		e.postgresDial = dialDistantPostgres
		e.exec("table create", exitOK)
		cfg := orPanic(pgxpool.ParseConfig(e.env["CLAIMONCE_POSTGRES"]))
		cfg.MaxConns = callers // The default depends on the number of CPUs.
		cfg.ConnConfig.DialFunc = dialDistantPostgres
		pool, err := pgxpool.NewWithConfig(e.t.Context(), cfg)
		basetest.Must(e.t, err)
		e.t.Cleanup(pool.Close)
		e.store = postgres.New(pool)
	})
}

func dialDistantPostgres(ctx context.Context, network, address string) (net.Conn, error) {
	time.Sleep(roundTrip)
	conn, err := new(net.Dialer).DialContext(context.WithoutCancel(ctx), network, address)
	return &slowReplyConn{Conn: conn}, err
}

// A slowReplyConn delays the first read after a write. Delaying the write would leave the reader waiting for the
// socket, which stops the fake clock.
type slowReplyConn struct {
	net.Conn

	written bool
}

func (c *slowReplyConn) Write(p []byte) (int, error) {
	c.written = true
	return c.Conn.Write(p)
}

func (c *slowReplyConn) Read(p []byte) (int, error) {
	if c.written {
		c.written = false
		time.Sleep(roundTrip)
	}
	return c.Conn.Read(p)
}
