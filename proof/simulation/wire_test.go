package simulation_test

import (
	"context"
	"net"
	"time"
)

// A wire is how a process reaches a broker: its connections are those of a process that can die and stand still.
type wire struct {
	p    *process
	base func(ctx context.Context, network, host string) (net.Conn, error)
}

func (w wire) dial(ctx context.Context, network, host string) (net.Conn, error) {
	if err := w.p.awake(); err != nil {
		// Not at once: the client would try again without a pause until its topics are asked for again, which takes
		// time, and fake time moves only while everybody waits.
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
		return nil, err
	}
	conn, err := w.base(ctx, network, host)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(w.p.alive, func() { _ = conn.Close() })
	return &connection{conn, w.p, stop}, nil
}

type connection struct {
	net.Conn

	p      *process
	forget func() bool
}

// Read implements [net.Conn]. Sometimes the answer is lost, and the connection with it.
func (c *connection) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err := c.p.awake(); err != nil {
		return 0, err
	}
	if c.p.stormy.Load() && c.p.dice.about("answers to "+c.p.name).IntN(1000) < c.p.chance {
		c.p.count(tally{troubles: 1})
		_ = c.Conn.Close()
		return 0, errReset
	}
	return n, err
}

func (c *connection) Write(b []byte) (int, error) {
	if err := c.p.awake(); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

func (c *connection) Close() error {
	c.forget()
	return c.Conn.Close()
}
