//go:build integration

package postgres_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgxpool"
)

type fault int

const (
	none        fault = iota
	loseRequest       // the connection breaks before the request
	loseAnswer        // the request goes out, and the connection breaks while the server works on it
	goSilent          // the request is lost, and the server never learns that the client is gone
)

// A proxy sits on a pool's sockets. It applies its faults in turn to the requests that contain the marker.
type proxy struct {
	marker string
	faults []fault
	seen   atomic.Int64
	silent atomic.Value // the net.Conn that stays open
}

const (
	aCommit = "commit\x00"
	aCancel = "\x04\xd2\x16\x2e" // pgx tries to cancel the statement of a broken connection. That is lost too.
	aRecord = `"revision":`      // Outside a transaction, the statement commits by itself.
)

var errCut = errors.New("the proxy cut the connection")

func (p *proxy) install(cfg *pgxpool.Config) {
	dial := cfg.ConnConfig.DialFunc
	cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &proxied{Conn: conn, proxy: p}, nil
	}
}

type proxied struct {
	net.Conn

	proxy *proxy
	cut   atomic.Bool
}

func (c *proxied) Write(request []byte) (int, error) {
	p := c.proxy
	if c.cut.Load() || bytes.Index(request, []byte(aCancel)) == 4 {
		return 0, errCut
	}
	if !bytes.Contains(request, []byte(p.marker)) {
		return c.Conn.Write(request)
	}
	switch p.faults[int(p.seen.Add(1)-1)%len(p.faults)] {
	case none:
		return c.Conn.Write(request)
	case loseAnswer:
		_, _ = c.Conn.Write(request)
	case goSilent:
		p.silent.Store(c.Conn)
	}
	c.cut.Store(true)
	return len(request), errCut
}

func (c *proxied) Read(answer []byte) (int, error) {
	if c.cut.Load() {
		return 0, errCut
	}
	return c.Conn.Read(answer)
}

func (c *proxied) Close() error {
	if c.proxy.silent.Load() == c.Conn {
		return nil
	}
	return c.Conn.Close()
}
