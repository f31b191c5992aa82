package queue

import (
	"sync"
	"time"
)

// progress collects the facts from which [Health] is made.
type progress struct {
	mu       sync.Mutex
	health   Health
	running  map[*Delivery]time.Time
	ended    [Abandoned + 1]int64 // deliveries by disposition
	lastPoll func() time.Time     // may be nil
	movedAt  time.Time            // when a delivery last arrived, started, finished or was settled
	askedAt  time.Time            // when the last receive began
	failedAt time.Time            // when a receive last failed
}

func (p *progress) update(f func(*Health)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f(&p.health)
}

// move is an update that shows that the worker is not stalled.
func (p *progress) move(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.movedAt = time.Now()
	f()
}

func (p *progress) begin(lastPoll func() time.Time) {
	p.move(func() { p.health.Receiving, p.lastPoll, p.running = true, lastPoll, map[*Delivery]time.Time{} })
}

func (p *progress) asking()            { p.update(func(*Health) { p.askedAt = time.Now() }) }
func (p *progress) accepted()          { p.move(func() { p.health.Held++ }) }
func (p *progress) starts(d *Delivery) { p.move(func() { p.running[d] = p.movedAt }) }
func (p *progress) ends(d *Delivery)   { p.move(func() { delete(p.running, d) }) }

func (p *progress) settled(how Disposition) {
	p.move(func() {
		p.health.Held--
		p.ended[how]++
	})
}

func (p *progress) receiveFailed(err error) {
	p.update(func(h *Health) { h.ReceiveErr, p.failedAt = err, time.Now() })
}

func (p *progress) totals() (held int, ended [Abandoned + 1]int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.health.Held, p.ended
}

// receivingRecoveredLocked reports whether receiving works again, although no message has come since it failed.
func (p *progress) receivingRecoveredLocked(lastAnswer time.Time) bool {
	if p.lastPoll != nil {
		return lastAnswer.After(p.failedAt)
	}
	// An empty queue gives no other sign of life than a receive that lasts a while without failing.
	return p.askedAt.After(p.failedAt) && time.Since(p.askedAt) >= 30*time.Second
}
