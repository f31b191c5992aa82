package consumer

import (
	"cmp"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/internal/away"
	"github.com/claimonce/claimonce/internal/worker"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A batchJob cannot hold its message until better times. Each nack uses up a delivery, so it chooses delays with care.
type batchJob struct {
	*job

	b        *batch
	slowest  *atomic.Int64 // the duration of its route's longest run in this batch
	portions *portions
	running  atomic.Bool
}

func (j *batchJob) Run() queue.Disposal {
	b, began := j.b, time.Now()
	if b.outage != nil {
		j.Event.Err = b.outage
		d, _ := j.StoreFailed(b.outage)
		return d
	}
	// The deadline would cut the handler off, and its outcome would be unknown.
	if slowest := time.Duration(j.slowest.Load()); !b.deadline.IsZero() && b.deadline.Sub(began) < slowest+slowest/4 {
		return worker.Nack(0)
	}
	j.portions.tried.Add(1)
	j.running.Store(true)
	defer j.running.Store(false)
	d := j.job.Run()
	for took := int64(time.Since(began)); j.Started(); {
		if old := j.slowest.Load(); took <= old || j.slowest.CompareAndSwap(old, took) {
			break
		}
	}
	return j.spareFollowers(d)
}

// spareFollowers dead-letters a failed head that has no delivery left. Each of its returns has also cost the messages
// behind it a delivery. After another nack, the broker would dead-letter them all, although they have never run.
func (j *batchJob) spareFollowers(d queue.Disposal) queue.Disposal {
	receives, group := j.Receives(), j.Message.Group
	isLast := receives.Limit > 0 && receives.Used >= receives.Limit
	hasFollowers := group != "" && j.b.lastOfGroup[group] != j.Message
	failed := d.Disposition == queue.Nacked && j.Started() && j.history.State == store.StateRetryable
	if !isLast || !hasFollowers || !failed || j.Interrupted() {
		return d
	}
	letter := deadLetter(deadletter.Exhausted,
		"its queue allows no further receive ("+j.stored+"); "+advice(deadletter.Exhausted, j.history))
	letter.Attempts = d.Attempts
	return letter
}

func (j *batchJob) Explain(d queue.Disposal) queue.Disposal {
	switch {
	case d.Disposition != queue.Nacked, j.Skipped(): // A skipped message returns with the one before it.
	case d.Delay > 0 || j.Started() || j.Event.Err != nil:
		d.Delay = j.Receives().AfterFailureInBatch(d.Delay)
	case j.Message.Group == "" && !j.b.deadline.IsZero():
		d.Delay = away.UntriedInBatch(j.portions.next(), j.b.deadline.Sub(j.b.began), j.Message.Receives)
	}
	return j.job.Explain(d)
}

// portions divide the untried messages of a batch that share their handlers.
type portions struct {
	handlers       int64
	tried, untried atomic.Int64
}

// next returns the number of a message's portion. A portion has as many messages as this batch has had time for.
func (p *portions) next() int64 { return (p.untried.Add(1) - 1) / max(p.tried.Load(), p.handlers) }

func (b *batch) portionsOf(r *route) *portions {
	handlers := cmp.Or(r.limit, r.cfg.Workers)
	if r.limit == 0 {
		r = nil
	}
	if b.portions[r] == nil {
		b.portions[r] = &portions{handlers: int64(handlers)}
	}
	return b.portions[r]
}

func (b *batch) slowestOf(r *route) *atomic.Int64 {
	if b.slowest[r] == nil {
		b.slowest[r] = new(atomic.Int64)
	}
	return b.slowest[r]
}
