package worker

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/internal/std/detachedctx"
	"github.com/claimonce/claimonce/queue"
)

// With the defaults, shutdown completes within the 30 s that Kubernetes and ECS allow, whatever the handlers do:
//
//	15 s  DrainTimeout: handlers finish
//	 5 s  GracePeriod: handlers are canceled and record their outcomes
//	 2 s  their messages are settled
//	 1 s  the messages of the remaining handlers are abandoned
//	 5 s  the source closes
const (
	// DefaultDrainTimeout is the default value of [Config].DrainTimeout.
	DefaultDrainTimeout = 15 * time.Second
	drainSettleTimeout  = 2 * time.Second
	abandonTimeout      = time.Second
	// shutdownTimeout is the deadline for closing the source, measured from the start of shutdown. It leaves time for
	// an in-flight long poll to finish.
	shutdownTimeout = 28 * time.Second
	// LastDeliveryGrace is how long shutdown waits to extract the key of a message that must be dead-lettered.
	LastDeliveryGrace = 2 * time.Second
	// minCloseTimeout is the minimum time allowed for closing the source, however long the drain took.
	minCloseTimeout = 5 * time.Second
)

// shutdownSignals holds the signals for the four phases of a shutdown, in the order in which they fire.
//
//nolint:containedctx // The contexts have the same lifetime as the worker.
type shutdownSignals struct {
	stopCtx  context.Context // canceled when no new work may start
	workCtx  context.Context // canceled when handlers should return
	graceCtx context.Context // canceled when a batch must stop sending outbox messages
	abandon  chan struct{}   // closed when the worker stops waiting for handlers

	prepareCtx         context.Context // stopCtx with its deadline hidden
	lastDeliveryCtx    context.Context // canceled LastDeliveryGrace after stopCtx
	stopped            <-chan struct{} // stopCtx.Done()
	cancelWork         context.CancelCauseFunc
	cancelGrace        context.CancelFunc
	cancelLastDelivery context.CancelFunc
}

func newShutdownSignals(ctx context.Context) shutdownSignals {
	s := shutdownSignals{stopCtx: ctx, stopped: ctx.Done(), abandon: make(chan struct{})}
	s.prepareCtx = hiddenDeadlineContext{ctx}
	s.lastDeliveryCtx, s.cancelLastDelivery = detachedctx.WithGracePeriod(ctx, LastDeliveryGrace)
	s.workCtx, s.cancelWork = context.WithCancelCause(context.WithoutCancel(ctx))
	s.graceCtx, s.cancelGrace = context.WithCancel(context.WithoutCancel(ctx))
	return s
}

// A hiddenDeadlineContext is canceled with its parent, but reports no deadline. Dialers and rate limiters that see a
// deadline can fail before it arrives, and the worker would blame the message for an error that precedes the shutdown.
//
//nolint:containedctx // It is a context.
type hiddenDeadlineContext struct{ context.Context }

// Deadline implements [context.Context].
func (hiddenDeadlineContext) Deadline() (time.Time, bool) { return time.Time{}, false }

// drain fires the remaining shutdown signals in order once stopCtx is done, and returns as soon as all work has
// finished. drainTimeout is how long handlers may run before their contexts are canceled. settleTimeout is the extra
// time allowed for settling messages after [Config].GracePeriod.
func (w *Worker) drain(drainTimeout, settleTimeout time.Duration) {
	done := make(chan struct{})
	go func() { // A call that ignores its context must not block shutdown.
		// The timer that extends visibility timeouts must run until the last message is settled.
		w.unsettled.Wait()
		w.withLock(w.stopDeliveryTimerLocked)
		w.stopTaskGoroutines()
		w.background.Wait()
		close(done)
	}()
	defer w.cancelLastDelivery()
	defer w.cancelGrace()
	defer w.cancelWork(context.Canceled)
	const logInterval = 5 * time.Second
	tick := time.Tick(logInterval)

	if w.awaitDrained(done, tick, drainTimeout, "cancel handlers") {
		return
	}
	w.cancelWork(sentinel.ErrDraining)
	defer time.AfterFunc(w.cfg.GracePeriod, w.cancelGrace).Stop()
	if w.awaitDrained(done, tick, w.cfg.GracePeriod+settleTimeout, "abandon handlers") {
		return
	}
	// The remaining runs are ignoring cancellation or still recording their outcomes. Abandon their messages: stop
	// extending them without acking or nacking. The SQS source requeues or dead-letters them when it closes, and Kafka
	// redelivers them.
	var logArgs [][]any
	w.withLock(func() { logArgs = w.abandonRunningLocked() })
	close(w.abandon)
	for _, args := range logArgs {
		w.log.Warn("stopping: abandoning a running handler; its side effect may still happen", args...)
	}
	w.awaitDrained(done, tick, abandonTimeout, "finish shutdown")
}

// awaitDrained reports whether done is closed within limit. While waiting, it periodically logs the drain's progress.
func (w *Worker) awaitDrained(done <-chan struct{}, tick <-chan time.Time, limit time.Duration, next string) bool {
	deadline, timeout := time.Now().Add(limit), time.After(limit)
	for {
		select {
		case <-done:
			return true
		case <-timeout:
			return false
		case now := <-tick:
			h, oldest := w.healthSnapshot()
			left := deadline.Sub(now).Round(time.Second)
			args := []any{"running", h.Running, "held", h.InFlight, "left", left.String(), "then", next}
			if oldest != nil {
				age := now.Sub(h.RunningSince).Round(time.Second)
				args = append(args, "oldest_runs_for", age.String(), oldest.task.KeyAttr())
			}
			w.log.Info("stopping: waiting for handlers", args...)
		}
	}
}

func (w *Worker) drainAndLog() {
	h := w.Health()
	w.log.Info("stopping: no longer receiving or starting messages",
		"held", h.InFlight, "running", h.Running, "drain_timeout", w.cfg.DrainTimeout.String())
	w.drain(w.cfg.DrainTimeout, drainSettleTimeout)
}

func (w *Worker) logStopped(start time.Time) {
	w.mu.Lock()
	inFlight, n := len(w.inFlight), w.settledCounts
	w.mu.Unlock()
	w.log.Info("stopped", "took", time.Since(start).Round(time.Millisecond).String(), "held", inFlight,
		"received", int64(inFlight)+n[queue.Acked]+n[queue.Nacked]+n[queue.Abandoned]+n[queue.DeadLettered],
		"acked", n[queue.Acked], "nacked", n[queue.Nacked], "abandoned", n[queue.Abandoned], "dead_lettered",
		n[queue.DeadLettered])
}
