package worker

import (
	"time"

	"github.com/claimonce/claimonce/queue"
)

// prefetch keeps quick handlers busy. A message also takes up room while it is being received and acked. If those calls
// take as long as its handler, half of the handlers would be idle.
type prefetch struct {
	messages int // of extra room

	// These are moving averages. work includes the wait for a slot, so a surplus corrects itself.
	work, ack time.Duration
}

// settled takes away at most the room that d frees. The source may already be fetching messages for the rest, and would
// have to hand them back.
func (p *prefetch) settled(d *Delivery, now time.Time, workers int) {
	needed := 0
	// Groups get no prefetch: if their heads waited longer for a slot, more messages behind them would be nacked.
	if d.end.Disposition == queue.Acked && d.end.err == nil && d.Message.Group == "" {
		const samples = 16
		p.work += (d.decidedAt.Sub(d.Received) - p.work) / samples
		p.ack += (now.Sub(d.decidedAt) - p.ack) / samples
		needed = p.needed(workers)
	}
	p.messages = max(needed, p.messages-1)
}

// needed returns how many messages the handlers finish during a receive and an ack, but at most two for each handler.
// It counts the ack twice, because the time of a receive includes waiting for messages.
func (p *prefetch) needed(workers int) int {
	if p.ack < time.Millisecond { // The source acks in memory.
		return 0
	}
	return int(2 * float64(workers) * float64(p.ack) / float64(max(p.work, p.ack)))
}
