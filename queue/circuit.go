package queue

import (
	"context"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/retry"
)

// circuit is the circuit breaker for the processor's store. While the store is down, nothing starts or is received.
// Nacking the messages instead would use up their receive counts and send healthy ones to the dead-letter queue.
type circuit struct {
	mu       sync.Mutex
	now      circuitState
	up, down chan struct{} // Exactly one of them is closed.
	pings    retry.Backoff
}

type circuitState struct {
	down     bool
	halfOpen bool // A ping has worked, but no job's call has succeeded since.
	readOnly bool // A call failed while half open. So pings prove nothing, and err stays until a call succeeds.
	err      error
	upSince  time.Time // zero if the store was never down
	answers  int       // successful calls of all jobs
}

func newCircuit() *circuit {
	c := &circuit{up: make(chan struct{}), down: make(chan struct{})}
	c.pings = retry.Backoff{Base: 100 * time.Millisecond, Top: 15 * time.Second}
	close(c.up)
	return c
}

func (c *circuit) state() circuitState {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

// whenUp returns a channel that is closed as soon as the store is up.
func (c *circuit) whenUp() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.up
}

// whileUp returns a context that ends when the store goes down.
func (c *circuit) whileUp(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	c.mu.Lock()
	down := c.down
	c.mu.Unlock()
	go func() {
		await(ctx, down)
		cancel()
	}()
	return ctx, cancel
}

// trip marks the store as down. The first caller must ping it until it is up.
func (c *circuit) trip(err error) (first bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now.err = err
	if c.now.down {
		return false
	}
	c.now.down, c.now.readOnly = true, c.now.readOnly || c.now.halfOpen
	c.up = make(chan struct{})
	close(c.down)
	return true
}

func (c *circuit) nextPing() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pings.Next()
}

// pingWorked lets jobs start again. It reports whether the outage counts as over.
func (c *circuit) pingWorked() (recovered bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now.down, c.now.halfOpen, c.now.upSince = false, true, time.Now()
	c.down = make(chan struct{})
	close(c.up)
	if !c.now.readOnly {
		c.now.err = nil
		c.pings.Reset()
	}
	return !c.now.readOnly
}

// callWorked reports whether the call ends an outage that pings could not end.
func (c *circuit) callWorked() (recovered bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now.answers++
	if c.now.down {
		return false
	}
	if recovered = c.now.readOnly; recovered {
		c.pings.Reset()
	}
	c.now.halfOpen, c.now.readOnly, c.now.err = false, false, nil
	return recovered
}
