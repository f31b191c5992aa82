package worker

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/queue"
)

// With the defaults, a stop fits into the 30 s that Kubernetes and ECS allow, whatever the handlers do:
//
//	15 s  Drain: handlers finish
//	 5 s  Grace: their contexts have ended, and they record their outcomes
//	 2 s  their messages are settled
//	 1 s  the messages of the remaining handlers are abandoned
//	 5 s  the source closes
const (
	// DefaultDrain is the default of [Config].Drain.
	DefaultDrain = 15 * time.Second
	settleTime   = 2 * time.Second
	abandonTime  = time.Second
	// stopTime is how long after a stop the source may still be closing. It covers the rest of a long poll.
	stopTime = 28 * time.Second
	// leastCloseTime is what the source gets after a long drain.
	leastCloseTime = 5 * time.Second
)

// stages are the four signals of a stop, in the order in which they come.
//
//nolint:containedctx // They live as long as the worker runs.
type stages struct {
	stop    context.Context // When it ends, nothing new starts.
	work    context.Context // When it ends, handlers should return.
	grace   context.Context // When it ends, jobs give up recording outcomes.
	abandon chan struct{}   // When it is closed, the worker no longer waits for handlers.

	stopped  <-chan struct{} // stop.Done()
	endWork  context.CancelCauseFunc
	endGrace context.CancelFunc
}

func newStages(stop context.Context) stages {
	s := stages{stop: stop, stopped: stop.Done(), abandon: make(chan struct{})}
	s.work, s.endWork = context.WithCancelCause(context.WithoutCancel(stop))
	s.grace, s.endGrace = context.WithCancel(context.WithoutCancel(stop))
	return s
}

// drain goes through the stages after stop has ended. It returns as soon as all work is done.
// forHandlers is the time until their contexts end. forSettling is the time after [Config].Grace.
func (w *Worker) drain(forHandlers, forSettling time.Duration) {
	done := make(chan struct{})
	go func() { // A call that ignores its context must not hold up the stop.
		w.unsettled.Wait()
		w.locked(w.stopMonitorLocked)
		w.closePool()
		w.background.Wait()
		close(done)
	}()
	defer w.endGrace()
	defer w.endWork(context.Canceled)
	const reportEvery = 5 * time.Second
	report := time.Tick(reportEvery)

	if w.awaitDrained(done, report, forHandlers, "their contexts end") {
		return
	}
	w.endWork(sentinel.ErrDraining)
	defer time.AfterFunc(w.cfg.Grace, w.endGrace).Stop()
	if w.awaitDrained(done, report, w.cfg.Grace+forSettling, "they are left behind") {
		return
	}
	var left [][]any
	w.locked(func() { left = w.detachLocked() })
	close(w.abandon)
	for _, args := range left {
		w.log.Warn("stopping: a running handler is left behind, and its effect may still happen", args...)
	}
	w.awaitDrained(done, report, abandonTime, "the stop is over")
}

// awaitDrained reports whether done is closed within limit. Meanwhile it logs which handlers it waits for.
func (w *Worker) awaitDrained(done <-chan struct{}, report <-chan time.Time, limit time.Duration, then string) bool {
	deadline, timeout := time.Now().Add(limit), time.After(limit)
	for {
		select {
		case <-done:
			return true
		case <-timeout:
			return false
		case now := <-report:
			h, oldest := w.snapshot()
			left := deadline.Sub(now).Round(time.Second)
			args := []any{"running", h.Running, "held", h.Held, "left", left, "then", then}
			if oldest != nil {
				age := now.Sub(h.RunningSince).Round(time.Second)
				args = append(args, "oldest_runs_for", age, oldest.job.KeyAttr())
			}
			w.log.Info("stopping: waiting for handlers", args...)
		}
	}
}

func (w *Worker) drainAndLog() {
	began, h := time.Now(), w.Health()
	w.log.Info("stopping: nothing more is received or started",
		"held", h.Held, "running", h.Running, "drain", w.cfg.Drain)
	w.drain(w.cfg.Drain, settleTime)
	w.mu.Lock()
	held, n := len(w.held), w.ended
	w.mu.Unlock()
	w.log.Info("stopped", "took", time.Since(began).Round(time.Millisecond), "held", held,
		"received", int64(held)+n[queue.Acked]+n[queue.Nacked]+n[queue.Abandoned]+n[queue.DeadLettered],
		"acked", n[queue.Acked], "nacked", n[queue.Nacked], "abandoned", n[queue.Abandoned], "dead_lettered",
		n[queue.DeadLettered])
}
