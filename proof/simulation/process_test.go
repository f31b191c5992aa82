package simulation_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/consumer"
)

var errDead = errors.New("this process is dead")

// A process is one worker as its machine sees it: it can die, stand still, and have its clock set.
type process struct {
	*simulation

	name  string
	alive context.Context //nolint:containedctx // it ends when the process dies, whatever its calls have
	kill  context.CancelFunc

	consumer *consumer.Consumer
	stop     context.CancelFunc // SIGTERM
	over     chan struct{}

	ahead atomic.Int64 // of the right time
	told  atomic.Int64 // what of that the last answer of the store told

	mu    sync.Mutex
	still chan struct{} // closed when it goes on; nil while it runs
}

// awake returns when the process runs. The error says that it never will again.
func (p *process) awake() error {
	for {
		p.mu.Lock()
		still := p.still
		p.mu.Unlock()
		if p.alive.Err() != nil {
			return errDead
		}
		if still == nil {
			return nil
		}
		<-still // whatever the contexts say: a process that stands still does not notice
	}
}

// pause is SIGSTOP, and SIGCONT after d.
func (p *process) pause(d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.still != nil || p.alive.Err() != nil {
		return
	}
	p.note(p.name, "", "stands still for %v", d)
	p.count(tally{pauses: 1})
	still := make(chan struct{})
	p.still = still
	p.all.Go(func() {
		select {
		case <-time.After(d):
		case <-p.alive.Done():
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		close(still)
		p.still = nil
	})
}

// die is SIGKILL: nothing that it does from now on reaches anybody.
func (p *process) die(where string) {
	if p.alive.Err() != nil {
		return
	}
	p.note(p.name, "", "dies %s", where)
	p.count(tally{deaths: 1})
	p.kill()
	p.stop()
}

// setClock is what a bad time server does.
func (p *process) setClock(ahead time.Duration) {
	p.note(p.name, "", "its clock is set to %v ahead", ahead)
	p.count(tally{clocks: 1})
	p.ahead.Store(int64(ahead))
}
