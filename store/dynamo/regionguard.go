package dynamo

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/store"
)

// Each replica of a global table evaluates conditional writes independently, so two regions could claim the same key
// and pay twice. To prevent that, only the table's active region may write; see region.go. This file caches the region
// status (whether this client's region may write) and checks it before writes.

const (
	// regionCheckInterval is how long the region status is cached, which determines how quickly a running process
	// notices a failover. Each refresh costs one read.
	regionCheckInterval = time.Minute
	// maxRegionStatusAge is how long a cached status remains usable if it cannot be refreshed.
	maxRegionStatusAge = 5 * time.Minute
	// regionRetryInterval is the delay before a failed refresh is retried.
	regionRetryInterval = 5 * time.Second
	// minFailedReadDuration is how long a read must run before a context error is blamed on DynamoDB rather than on a
	// caller that gave up early.
	minFailedReadDuration = 500 * time.Millisecond
)

const warnRegionUnreadable = "its active region cannot be read, " +
	"so writes will stop five minutes after the last successful read"

// An activeRegionGuard prevents a store from writing outside the table's active region. It is part of the store's write
// path because the HTTP middleware, dedupe.Do and operator tools write without calling [Store.Check].
//
// Invariants:
//   - No write is sent until the region status has been read, except to a local server.
//   - If a refresh fails, the cached status stays in effect; otherwise one throttled read would stop all payments.
//     While refreshes keep failing, only the write that triggers a refresh waits for it.
//   - A status older than maxRegionStatusAge is never used. The same regional outage that makes refreshes fail may also
//     have prompted a failover, so a status that old cannot be trusted.
//   - An attempt that this process claimed may keep writing until it finishes, because its side effect happens
//     regardless and must be recorded.
type activeRegionGuard struct {
	last        atomic.Pointer[cachedRegionStatus] // nil until the status is first read
	refreshLock chan struct{}                      // ensures that only one caller at a time refreshes the status
}

// A cachedRegionStatus is an immutable cache entry.
type cachedRegionStatus struct {
	regionWriteStatus

	fetchedAt  time.Time // when the status was read
	refreshAt  time.Time // when the next read is due
	readFailed bool      // whether the latest read failed, leaving an older status in place
}

func newActiveRegionGuard() *activeRegionGuard {
	return &activeRegionGuard{refreshLock: make(chan struct{}, 1)}
}

// wallNow returns the current time without a monotonic clock reading, because the monotonic clock may stop while a
// Lambda function is frozen.
func wallNow() time.Time { return time.Now().Round(0) }

// checkRegionActive returns an error unless the client's region may write.
func (s *Store) checkRegionActive(ctx context.Context) error {
	if !s.regionGuard.last.Load().isFresh() {
		err := s.callWithTimeout(ctx, s.refreshRegionStatus)
		if err != nil && (!s.regionGuard.last.Load().isUsableAsFallback() || ctx.Err() != nil) {
			return err
		}
	}
	if status := s.regionGuard.last.Load(); status != nil && status.writeErr != nil {
		return fmt.Errorf("%w: %w", store.ErrMisconfigured, status.writeErr)
	}
	return nil
}

// refreshRegionStatus reads the active region and updates the cache, unless another caller has just done so.
func (s *Store) refreshRegionStatus(ctx context.Context) error {
	if s.emulated && s.regionGuard.last.Load() == nil {
		return nil
	}
	if taken, err := s.regionGuard.lockRefresh(ctx); !taken {
		return err
	}
	defer func() { <-s.regionGuard.refreshLock }()
	last := s.regionGuard.last.Load()
	if last.isFresh() {
		return nil
	}
	start := time.Now()
	status, err := s.fetchRegionStatus(ctx, s.describeTable)
	if err != nil {
		// If the caller gave up early, the error is no evidence of a DynamoDB failure. Don't extend the stale status in
		// that case, because doing so would let other callers write without checking the region.
		cutShort := ctx.Err() != nil && time.Since(start) < min(minFailedReadDuration, s.cfg.CallTimeout/2)
		if last.isUsableAsFallback() && !cutShort {
			s.keepStaleRegionStatus(ctx, last, err)
		}
		return err
	}
	status = s.updateRegionStatus(status)
	if status.warning != "" && (last == nil || last.warning != status.warning) {
		s.warn(ctx, status.warning)
	}
	return nil
}

// keepStaleRegionStatus extends the cached status by regionRetryInterval after a failed read. It logs a warning only
// for the first of several consecutive failures.
func (s *Store) keepStaleRegionStatus(ctx context.Context, last *cachedRegionStatus, cause error) {
	kept := *last
	kept.refreshAt = wallNow().Add(regionRetryInterval)
	kept.readFailed = true
	if s.regionGuard.last.CompareAndSwap(last, &kept) && !last.readFailed && last.writeErr == nil {
		s.warn(ctx, warnRegionUnreadable, "err", cause)
	}
}

// updateRegionStatus caches and returns a newly read status. If this process was already allowed to write,
// errNoActiveRegion is downgraded to a warning.
func (s *Store) updateRegionStatus(status regionWriteStatus) regionWriteStatus {
	g := s.regionGuard
	if last := g.last.Load(); last.allowsWrites() && errors.Is(status.writeErr, errNoActiveRegion) {
		// A replica was added while this process was running, and no active region has been set yet. This process can
		// continue, because processes that start in the new region refuse to write (unless they lack DescribeTable
		// permission).
		status = regionWriteStatus{
			warning: warnNoActiveRegion + ": in this region, run " + s.commandLine("table activate"),
		}
	}
	now := wallNow()
	g.last.Store(&cachedRegionStatus{
		regionWriteStatus: status, fetchedAt: now, refreshAt: now.Add(regionCheckInterval),
	})
	return status
}

// invalidate makes the next write read the active region again.
func (g *activeRegionGuard) invalidate() {
	if last := g.last.Load(); last != nil {
		g.last.Store(&cachedRegionStatus{regionWriteStatus: last.regionWriteStatus, fetchedAt: last.fetchedAt})
	}
}

// lockRefresh acquires refreshLock. If the lock is held and a refresh failed recently, it gives up instead of waiting,
// because the refresh in progress is likely to fail too.
func (g *activeRegionGuard) lockRefresh(ctx context.Context) (taken bool, _ error) {
	if g.last.Load().failedRecently() {
		select {
		case g.refreshLock <- struct{}{}:
			return true, nil
		default:
			return false, nil
		}
	}
	select {
	case g.refreshLock <- struct{}{}:
		return true, nil
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
}

// allowsWrites reports whether the status allows writes, whatever its age. A nil status does not.
func (s *cachedRegionStatus) allowsWrites() bool { return s != nil && s.writeErr == nil }

// isUsableAsFallback reports whether the status is recent enough to use when a refresh fails. It is false if s is nil.
func (s *cachedRegionStatus) isUsableAsFallback() bool {
	return s != nil && time.Since(s.fetchedAt).Abs() <= maxRegionStatusAge
}

// isFresh reports whether the status can be used without a refresh.
func (s *cachedRegionStatus) isFresh() bool {
	if !s.isUsableAsFallback() {
		return false
	}
	left := time.Until(s.refreshAt)
	return left > 0 && left <= regionCheckInterval // A larger value means that the clock was set back.
}

// failedRecently reports whether the latest refresh failed a short time ago. It ignores older failures, because an idle
// or frozen process may have missed a failover since then.
func (s *cachedRegionStatus) failedRecently() bool {
	return s.isUsableAsFallback() && s.readFailed && time.Since(s.refreshAt).Abs() <= regionCheckInterval
}
