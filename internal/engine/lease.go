package engine

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/internal/stdext/backoff"
	"github.com/claimonce/claimonce/internal/stdext/detachedctx"
)

// A claim on a key lasts for a lease, after which other workers presume its owner dead. This file renews the lease
// while the handler runs. If renewals fail, it cancels the handler's context shortly before the lease ends. A paused
// process, or a handler that ignores its context, can still act after a takeover. So each HTTP request of a step checks
// the lease too: see httpretryguard.

// leaseDeadline says how long an owner may rely on its lease. It counts from when the last successful write was first
// sent, minus a margin, so it always ends before the stored lease.
//
// It uses two clocks, and the earlier end counts. The monotonic clock ignores corrections of the time.
// The wall clock keeps running while a virtual machine is suspended.
type leaseDeadline struct {
	mu    sync.Mutex
	until time.Time
	lost  bool // somebody else owns the operation; this is final
}

func (l *leaseDeadline) extend(from time.Time, d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if until := from.Add(d); until.After(l.until) {
		l.until = until
	}
}

func (l *leaseDeadline) markLost() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lost = true
}

func (l *leaseDeadline) remaining() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lost {
		return 0
	}
	now := time.Now()
	return max(min(l.until.Sub(now), l.until.Round(0).Sub(now)), 0) // Round(0) strips the monotonic reading.
}

// Err says why no time is left, or returns nil while the lease lasts.
func (l *leaseDeadline) Err() error {
	if l.remaining() > 0 {
		return nil
	}
	return l.expiryCause()
}

// expiryCause says why no time is left.
func (l *leaseDeadline) expiryCause() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lost {
		return sentinel.ErrLeaseLost
	}
	return sentinel.ErrLeaseExpired
}

// extendLease writes a StartStep or a RenewLease. The caller holds the write lock.
func (op *Operation) extendLease(ctx context.Context, ev rules.Event, again func(int) bool) error {
	started := time.Now()
	w, err := op.writeOwnerEvent(ctx, ev, again, &casLoopState{})
	if err == nil || !errors.Is(context.Cause(ctx), errHeartbeatStopped) {
		op.engine.reportTransition(ctx, ev, w, err, op)
	}
	switch {
	case err != nil:
		return err
	// The rules reject this step, for example because it skips one that an earlier attempt ran.
	case w.Outcome == outcome.NotAllowed:
		return &apiMisuseError{w.RejectReason}
	// The record is no longer in progress under this owner, or the step's idempotency key may have expired at the
	// provider. Either way, this attempt must send nothing more.
	case w.Outcome != outcome.Applied:
		op.lease.markLost()
		return sentinel.ErrLeaseLost
	// The rules allow some steps without a write. Only a write extends the stored lease, and with it the deadline.
	case w.Write:
		op.rec = w.Next
		op.unsavedSteps = nil
		op.lastWriteAt = started
		op.lease.extend(started, op.engine.cfg.Lease-op.engine.cfg.LeaseSafetyMargin)
	}
	return nil
}

// renewLease has a timeout, because a hanging call must not hide the lease deadline.
func (op *Operation) renewLease(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := op.writeLock.lock(ctx); err != nil {
		return err
	}
	defer op.writeLock.unlock()
	return op.extendLease(ctx, rules.RenewLease{Owner: op.owner, StepOutcomes: op.unsavedSteps}, noRetry)
}

// renewWithoutHeartbeat tries to renew the lease before or after the handler, when no heartbeat runs: if a wrong clock
// has dated the claim, or while the outcome's write is retried.
func (op *Operation) renewWithoutHeartbeat(ctx context.Context) (renewed bool) {
	started := time.Now()
	w, err := op.writeOwnerEvent(ctx, rules.RenewLease{Owner: op.owner, StepOutcomes: op.unsavedSteps}, noRetry,
		&casLoopState{})
	if err != nil || !w.Write {
		return false
	}
	op.rec = w.Next
	op.lastWriteAt = started
	return true
}

func noRetry(int) bool { return false }

// errHeartbeatStopped cancels a renewal that is no longer needed. The store has not failed.
var errHeartbeatStopped = errors.New("the heartbeat has stopped")

// A leaseHeartbeat renews the lease of one run, and interrupts the handler at the lease deadline.
type leaseHeartbeat struct {
	op            *Operation
	ctx           context.Context //nolint:containedctx // the handler's, for its values
	cancelHandler context.CancelCauseFunc
	firstRenewal  *time.Timer
	loggedCause   error

	mu        sync.Mutex
	stopped   bool
	cancelRun context.CancelCauseFunc // ends run; nil until the first renewal is due
	done      chan struct{}
}

// startHeartbeat starts no goroutine yet, because most handlers return before the first renewal is due.
func (op *Operation) startHeartbeat(ctx context.Context, cancel context.CancelCauseFunc) *leaseHeartbeat {
	h := &leaseHeartbeat{op: op, ctx: ctx, cancelHandler: cancel}
	//nolint:contextcheck // h holds ctx.
	h.firstRenewal = time.AfterFunc(h.capToLease(op.engine.cfg.RenewInterval-time.Since(op.lastWriteAt)), h.run)
	return h
}

// run keeps renewing after errors, and after the lease deadline. That keeps other workers away while the
// interrupted handler winds down.
func (h *leaseHeartbeat) run() {
	h.mu.Lock()
	if h.stopped {
		h.mu.Unlock()
		return
	}
	ctx, end := context.WithCancelCause(context.WithoutCancel(h.ctx))
	defer end(nil)
	h.cancelRun = end
	h.done = make(chan struct{})
	h.mu.Unlock()
	defer close(h.done)
	interval := h.op.engine.cfg.RenewInterval
	for {
		began := time.Now()
		// A step that returns waits for this renewal, so it must not outlast a Lambda invocation.
		err := h.op.renewLease(ctx, detachedctx.CapToHardDeadline(ctx, h.capToLease(interval)))
		if errors.Is(err, sentinel.ErrLeaseLost) {
			h.interruptHandler(sentinel.ErrLeaseLost)
			return
		}
		// A lease counts from the start of its write, however slow the response.
		wait := max(interval-time.Since(began), 0)
		if err != nil {
			wait = backoff.EqualJitter(interval / 10)
		}
		if !backoff.Sleep(ctx, h.capToLease(wait)) {
			return
		}
	}
}

// capToLease shortens a wait so that it ends at the lease deadline. After that deadline, it interrupts the handler.
func (h *leaseHeartbeat) capToLease(wait time.Duration) time.Duration {
	if left := h.op.lease.remaining(); left > 0 {
		return min(wait, left)
	}
	h.interruptHandler(h.op.lease.expiryCause())
	return wait
}

func (h *leaseHeartbeat) interruptHandler(cause error) {
	h.cancelHandler(cause)
	if !errors.Is(cause, h.loggedCause) {
		h.loggedCause = cause
		h.op.logger().WarnContext(context.WithoutCancel(h.ctx), "a running handler no longer has its lease", "err",
			cause)
	}
}

// stop waits for a renewal that is under way, and ends the handler's context. It may be called twice.
func (h *leaseHeartbeat) stop() {
	h.firstRenewal.Stop()
	h.mu.Lock()
	h.stopped = true
	h.mu.Unlock()
	if h.cancelRun != nil {
		h.cancelRun(errHeartbeatStopped)
		<-h.done
	}
	h.cancelHandler(context.Canceled)
}
