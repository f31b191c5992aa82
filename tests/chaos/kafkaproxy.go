package main

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/std/backoff"
)

// A kafkaProxy forwards connections to Kafka and closes them at random. Half of the time, it first drops the broker's
// responses for a while, so that the client never learns that its requests were accepted.
type kafkaProxy struct {
	listener net.Listener
	target   string

	mu          sync.Mutex
	open        []*proxiedKafkaConn
	cuts, mutes int
}

type proxiedKafkaConn struct {
	client, broker net.Conn
	mu             sync.Mutex
	dropResponses  bool
}

func startKafkaProxy(ctx context.Context, target string) (*kafkaProxy, error) {
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	c := &kafkaProxy{listener: l, target: target}
	go c.serve(ctx)
	return c, nil
}

func (p *kafkaProxy) serve(ctx context.Context) {
	for {
		client, err := p.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil {
			continue
		}
		var d net.Dialer
		broker, err := d.DialContext(ctx, "tcp", p.target)
		if err != nil {
			_ = client.Close()
			continue
		}
		w := &proxiedKafkaConn{client: client, broker: broker}
		p.mu.Lock()
		p.open = append(p.open, w)
		p.mu.Unlock()
		go func() {
			_, _ = io.Copy(broker, client)
			w.close()
		}()
		go func() {
			_, _ = io.Copy(w, broker)
			w.close()
			p.removeConnection(w)
		}()
	}
}

func (p *kafkaProxy) removeConnection(w *proxiedKafkaConn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, o := range p.open {
		if o == w {
			p.open = append(p.open[:i], p.open[i+1:]...)
			return
		}
	}
}

func (c *proxiedKafkaConn) close() {
	_ = c.client.Close()
	_ = c.broker.Close()
}

// Write forwards the broker's response to the client, or discards it if dropResponses is set.
func (c *proxiedKafkaConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	mute := c.dropResponses
	c.mu.Unlock()
	if mute {
		return len(b), nil
	}
	return c.client.Write(b)
}

// cutConnections closes a random connection at random intervals until ctx is done.
func (p *kafkaProxy) cutConnections(ctx context.Context, rng *rand.Rand) {
	for backoff.Sleep(ctx, time.Duration(500+rng.IntN(3000))*time.Millisecond) {
		which := rng.Float64()
		mute := rng.IntN(2) == 0
		p.mu.Lock()
		if len(p.open) == 0 {
			p.mu.Unlock()
			continue
		}
		w := p.open[int(which*float64(len(p.open)))]
		p.cuts++
		if mute {
			p.mutes++
		}
		p.mu.Unlock()
		if mute {
			w.mu.Lock()
			w.dropResponses = true
			w.mu.Unlock()
			backoff.Sleep(ctx, 300*time.Millisecond)
		}
		w.close()
	}
}
