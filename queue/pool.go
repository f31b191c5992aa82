package queue

import "sync"

// A pool reuses goroutines. A job needs about 16 KB of stack, which a new goroutine would have to grow each time.
type pool struct {
	next    chan func()
	idle    chan struct{} // holds a token for each waiting goroutine, so that a burst leaves only a few behind
	running sync.WaitGroup
}

func newPool(maxIdle int) *pool {
	return &pool{next: make(chan func()), idle: make(chan struct{}, maxIdle)}
}

// run never blocks. f may end its goroutine.
func (p *pool) run(f func()) {
	select {
	case p.next <- f:
	default:
		p.running.Add(1)
		go p.work(f)
	}
}

func (p *pool) work(f func()) {
	defer p.running.Done()
	for f != nil {
		f()
		select {
		case p.idle <- struct{}{}:
			f = <-p.next
			<-p.idle
		default:
			return
		}
	}
}

// close waits for the goroutines to end. Nobody may call run any more.
func (p *pool) close() {
	close(p.next)
	p.running.Wait()
}
