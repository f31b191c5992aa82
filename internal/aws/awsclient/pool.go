package awsclient

import (
	"context"
	"net"
	"net/http"
	"sync"
	"sync/atomic"

	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
)

// A closableClient makes the connections of the SDK's HTTP client closable. That client hides its transport and has no
// CloseIdleConnections method (see the SDK's aws/transport/http/client.go), and a plain [http.Client] would lack its
// read timeout and its rules for redirects. A closableClient therefore replaces the whole client, and closes every
// connection that the old one dialed.
type closableClient struct {
	template *awshttp.BuildableClient

	mu   sync.Mutex
	pool *connPool // serves new calls; nil until one needs it
}

// acquirePool returns the pool for one call. Release it after reading the response.
func (c *closableClient) acquirePool() *connPool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pool == nil {
		c.pool = newConnPool(c.template)
	}
	c.pool.users.Add(1)
	return c.pool
}

// retirePool makes later calls use a new pool, so that the current one closes after its last call.
func (c *closableClient) retirePool() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pool != nil {
		c.pool.release()
		c.pool = nil
	}
}

// A connPool is an HTTP client whose connections are closed when its last user releases it.
type connPool struct {
	client *awshttp.BuildableClient
	users  atomic.Int64 // the calls in flight, plus one until the pool is retired
	close  context.CancelFunc
}

func newConnPool(template *awshttp.BuildableClient) *connPool {
	open, cancel := context.WithCancel(context.Background())
	p := &connPool{close: cancel}
	p.users.Store(1)
	p.client = template.WithTransportOptions(func(t *http.Transport) {
		dial := t.DialContext
		if dial == nil {
			dial = template.GetDialer().DialContext
		}
		t.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
			ctx, cancelDial := context.WithCancel(ctx)
			defer cancelDial()
			defer context.AfterFunc(open, cancelDial)() // net/http lets a dial outlive the call that started it.
			conn, err := dial(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return &pooledConn{conn, context.AfterFunc(open, func() { _ = conn.Close() })}, nil
		}
	})
	return p
}

func (p *connPool) release() {
	if p.users.Add(-1) == 0 {
		p.close()
	}
}

// A pooledConn removes itself from its pool when it is closed, so that a long-lived pool does not grow.
type pooledConn struct {
	net.Conn

	leavePool func() bool
}

// Close implements [net.Conn].
func (c *pooledConn) Close() error {
	c.leavePool()
	return c.Conn.Close()
}
