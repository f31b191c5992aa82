package consumer

import (
	"context"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// drainTold is how often a stop says in the log how far it is.
const drainTold = 5 * time.Second

// drain lets running handlers finish, then ends their contexts, then leaves those behind that ignore it.
func (r *run) drain() {
	defer close(r.crew.over)
	done := make(chan struct{})
	go func() {
		r.lanesWG.Wait()
		r.helpers.Wait() // here, so that a store that ignores its context is left behind too
		close(done)
	}()
	told := r.tellDrain()
	grace := r.c.cfg.Ledger.OutcomeTimeout + 2*time.Second
	for _, step := range []struct {
		name  string
		after time.Duration
		do    func()
	}{
		{"their contexts end", r.c.cfg.Drain, func() { r.drop(dedupe.ErrDraining) }},
		{"they are left behind", grace, func() { close(r.abandon) }},
		{"the stop is over", time.Second, func() {}},
	} {
		if told.until(done, step.after, step.name) {
			r.drop(context.Canceled)
			break
		}
		step.do()
	}
	told.end()
}

// drainTeller writes a stop's progress.
type drainTeller struct {
	c     *Consumer
	log   *slog.Logger
	began time.Time
	next  *time.Ticker
}

func (r *run) tellDrain() *drainTeller {
	t := &drainTeller{c: r.c, log: r.c.cfg.Logger.With("operation", r.c.operation), began: time.Now(), next: time.NewTicker(drainTold)}
	h := r.c.Health()
	t.log.Info("stopping: nothing more is received or started", "held", h.Held, "running", h.Running, "drain", r.c.cfg.Drain)
	return t
}

// until waits for the end, and reports false if it has not come after a time, when something happens to those that still run.
func (t *drainTeller) until(done <-chan struct{}, after time.Duration, what string) bool {
	ends := time.Now().Add(after)
	timer := time.NewTimer(after)
	defer timer.Stop()
	for {
		select {
		case <-done:
			return true
		case <-timer.C:
			return false
		case now := <-t.next.C:
			h, oldest := t.c.healthNow()
			args := []any{"running", h.Running, "held", h.Held, "left", ends.Sub(now).Round(time.Second), "then", what}
			if oldest != nil {
				args = append(args, "oldest_runs_for", now.Sub(h.RunningSince).Round(time.Second), "oldest_key_hash", hashOf(oldest.key))
			}
			t.log.Info("stopping: waiting for handlers", args...)
		}
	}
}

// end sums up what became of all deliveries since the start. held are those that nothing became of in time: they come back by themselves.
func (t *drainTeller) end() {
	t.next.Stop()
	n, dead := t.c.Counts(), int64(0)
	for _, letters := range n.DeadLettered {
		dead += letters
	}
	t.log.Info("stopped", "took", time.Since(t.began).Round(time.Millisecond), "held", t.c.Health().Held,
		"received", n.Received, "acked", n.Acked, "handed_back", n.Nacked, "abandoned", n.Left, "dead_lettered", dead)
}

// cutShort reports whether this worker's own stop interrupted the handler or kept it from starting.
// The handler's error cannot tell: it may wrap the ErrDraining of another component.
func (r *run) cutShort(h *held) bool {
	return r.work.Err() != nil || r.stop.Err() != nil && !h.started.Load()
}
