package awsclient

import (
	"context"
	"sync/atomic"
)

// LazyConnector creates a client on first use. Unlike [sync.Once], it tries again after a failure, because credentials
// may become available later. It is safe for concurrent use.
type LazyConnector struct {
	connect func(context.Context) error
	lock    chan struct{} // a channel rather than a mutex, so that waiting can be canceled
	done    atomic.Bool
}

// NewLazyConnector returns a LazyConnector that calls connect until it succeeds.
// A nil connect means that the client already exists.
func NewLazyConnector(connect func(context.Context) error) *LazyConnector {
	c := &LazyConnector{connect: connect, lock: make(chan struct{}, 1)}
	c.done.Store(connect == nil)
	return c
}

// IsConnected reports whether the client exists. If so, the caller may read what connect has written.
func (c *LazyConnector) IsConnected() bool { return c.done.Load() }

// EnsureConnected creates the client if it does not exist yet. Concurrent calls are serialized, so a burst of calls
// fetches credentials only once.
func (c *LazyConnector) EnsureConnected(ctx context.Context) error {
	if c.IsConnected() {
		return nil
	}
	select {
	case c.lock <- struct{}{}:
		defer func() { <-c.lock }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if c.IsConnected() {
		return nil
	}
	err := c.connect(ctx)
	c.done.Store(err == nil)
	return err
}
