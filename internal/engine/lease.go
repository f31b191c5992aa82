package engine

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/std/detachedctx"
	"github.com/claimonce/claimonce/internal/std/optionaltime"
)

// A claim on a key is valid until its lease expires, after which other workers presume the owner dead. This file renews
// the lease while the handler runs. If renewals fail, the handler's context is canceled shortly before the lease
// expires. Because a paused process, or a handler that ignores its context, could still act after a takeover, the lease
// is also checked before each HTTP request in a step; see httpretryguard.

// leaseDeadline tracks how long an owner may rely on its lease. The deadline is measured from when the last successful
// write was first sent, less a safety margin, so it always passes before the stored lease expires.
//
// The deadline passes as soon as either the monotonic clock or the wall clock reaches it. The monotonic clock is immune
// to clock adjustments, while the wall clock accounts for time during which a virtual machine was suspended.
type leaseDeadline struct {
	mu    sync.Mutex
	until time.Time
	lost  bool // ownership of the operation was lost; never reset
}

func (l *leaseDeadline) extend(start time.Time, d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.until = optionaltime.Latest(l.until, start.Add(d))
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

// Err returns nil while the lease is valid, or an error indicating whether it expired or was lost.
func (l *leaseDeadline) Err() error {
	if l.remaining() > 0 {
		return nil
	}
	return l.expiryCause()
}

// expiryCause returns the reason that the lease is no longer valid.
func (l *leaseDeadline) expiryCause() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lost {
		return sentinel.ErrLeaseLost
	}
	return sentinel.ErrLeaseExpired
}

// extendLease writes a StartStep or RenewLease event. The caller must hold the write lock.
func (op *Operation) extendLease(ctx context.Context, ev rules.Event, waitToRetry func(int) bool) error {
	started := time.Now()
	w, err := op.writeOwnerEvent(ctx, ev, waitToRetry, &casLoopState{})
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
	// provider. Either way, this attempt must not send any more requests.
	case w.Outcome != outcome.Applied:
		op.lease.markLost()
		return sentinel.ErrLeaseLost
	// Some steps can start without a write. The stored lease is unchanged in that case, so extend the local deadline
	// only after a write.
	case w.Write:
		op.rec = w.Next
		op.unsavedSteps = nil
		op.lastWriteAt = started
		op.lease.extend(started, op.engine.cfg.Lease-op.engine.cfg.LeaseSafetyMargin)
	}
	return nil
}

// renewLease tries once to renew the lease. The timeout keeps a hung store call from making the heartbeat miss the
// lease deadline.
func (op *Operation) renewLease(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := op.writeLock.Lock(ctx); err != nil {
		return err
	}
	defer op.writeLock.Unlock()
	return op.extendLease(ctx, rules.RenewLease{Owner: op.owner, StepOutcomes: op.unsavedSteps}, noRetry)
}

// renewWithoutHeartbeat tries to renew the lease while the heartbeat is not running. It is used before the handler
// starts, if the claim was timestamped by a skewed clock, and between retries of the outcome write.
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

// errHeartbeatStopped is the cancellation cause for a renewal that is no longer needed. It does not indicate a store
// failure.
var errHeartbeatStopped = errors.New("the heartbeat has stopped")

// A leaseHeartbeat renews the lease of one run, and interrupts the handler at the lease deadline.
type leaseHeartbeat struct {
	op            *Operation
	ctx           context.Context //nolint:containedctx // the handler's context, kept for its values
	cancelHandler context.CancelCauseFunc
	firstRenewal  *time.Timer
	loggedCause   error

	mu        sync.Mutex
	stopped   bool
	cancelRun context.CancelCauseFunc // stops the run method; nil until the first renewal is due
	done      chan struct{}
}

// startHeartbeat schedules the first renewal. It uses a timer rather than a goroutine because most handlers return
// before that renewal is due.
func (op *Operation) startHeartbeat(ctx context.Context, cancel context.CancelCauseFunc) *leaseHeartbeat {
	h := &leaseHeartbeat{op: op, ctx: ctx, cancelHandler: cancel}
	//nolint:contextcheck // h holds ctx.
	h.firstRenewal = time.AfterFunc(h.capToLease(op.engine.cfg.RenewInterval-time.Since(op.lastWriteAt)), h.run)
	return h
}

// run renews the lease periodically. It continues after errors and even past the lease deadline, to keep other workers
// from taking over while the interrupted handler winds down.
func (h *leaseHeartbeat) run() {
	h.mu.Lock()
	if h.stopped {
		h.mu.Unlock()
		return
	}
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(h.ctx))
	defer cancel(nil)
	h.cancelRun = cancel
	h.done = make(chan struct{})
	h.mu.Unlock()
	defer close(h.done)
	interval := h.op.engine.cfg.RenewInterval
	for {
		started := time.Now()
		// On Lambda, end the renewal by the invocation's deadline, because a step cannot return during a renewal.
		err := h.op.renewLease(ctx, detachedctx.CapToHardDeadline(ctx, h.capToLease(interval)))
		if errors.Is(err, sentinel.ErrLeaseLost) {
			h.interruptHandler(sentinel.ErrLeaseLost)
			return
		}
		// The lease runs from the start of the write, so subtract the time that the write took.
		wait := max(interval-time.Since(started), 0)
		if err != nil {
			wait = backoff.EqualJitter(interval / 10)
		}
		if !backoff.Sleep(ctx, h.capToLease(wait)) {
			return
		}
	}
}

// capToLease caps wait at the time remaining on the lease. If none remains, it interrupts the handler and returns wait
// unchanged.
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
		h.op.logger().WarnContext(context.WithoutCancel(h.ctx), "a running handler no longer holds its lease",
			"err", cause)
	}
}

// stop cancels any renewal in flight, waits for it to return, and cancels the handler's context. It is safe to call
// more than once.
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
