package consumer

import (
	"time"

	"github.com/claimonce/claimonce/internal/away"
	"github.com/claimonce/claimonce/internal/worker"
	"github.com/claimonce/claimonce/queue"
)

// A batchJob cannot hold its message until better times. Each nack uses up a delivery, so it chooses delays with care.
type batchJob struct {
	*job

	b *batch
}

func (j *batchJob) Run() queue.Disposal {
	b, began := j.b, time.Now()
	if b.outage != nil {
		j.Event.Err = b.outage
		d, _ := j.StoreFailed(b.outage)
		return d
	}
	// The deadline would cut the handler off, and its outcome would be unknown.
	if slowest := time.Duration(b.slowest.Load()); !b.deadline.IsZero() && b.deadline.Sub(began) < slowest+slowest/4 {
		return worker.Nack(0)
	}
	b.tried.Add(1)
	b.running.Add(1)
	defer b.running.Add(-1)
	d := j.job.Run()
	for took := int64(time.Since(began)); j.Started(); {
		if old := b.slowest.Load(); took <= old || b.slowest.CompareAndSwap(old, took) {
			break
		}
	}
	return d
}

func (j *batchJob) Explain(d queue.Disposal) queue.Disposal {
	switch {
	case d.Disposition != queue.Nacked, j.Skipped(): // A skipped message returns with the one before it.
	case d.Delay > 0 || j.Started() || j.Event.Err != nil:
		d.Delay = j.Receives().AfterFailureInBatch(d.Delay)
	case j.Message.Group == "" && !j.b.deadline.IsZero():
		d.Delay = j.b.turnOfUntried(j.Message.Receives)
	}
	return j.job.Explain(d)
}

// turnOfUntried puts as many messages into a portion as this batch has had time for.
func (b *batch) turnOfUntried(receives int) time.Duration {
	portion := (b.untried.Add(1) - 1) / max(b.tried.Load(), int64(b.c.worker.Config().Workers))
	return away.UntriedInBatch(portion, b.deadline.Sub(b.began), receives)
}
