package dynamo

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

// Each replica of a global table decides a conditional write alone, so two regions could both claim one key and pay
// twice. One item of the table therefore names the active region, the only one that may write: see region.go. This file
// caches the status (whether this client's region may write), and checks it before writes.

const (
	// regionCheckInterval is how soon a running process notices a failover. It costs one read in that time.
	regionCheckInterval = time.Minute
	// maxRegionStatusAge is how long a status may stand in for reads that fail.
	maxRegionStatusAge = 5 * time.Minute
	// regionRetryInterval is the pause after a read that failed.
	regionRetryInterval = 5 * time.Second
	// minFailedReadDuration is how long a read must have lasted before the end of its context counts as the
	// table's failure.
	minFailedReadDuration = 500 * time.Millisecond
)

const warnRegionUnreadable = "its active region cannot be read, " +
	"so writes will stop five minutes after the last good read"

// An activeRegionGuard keeps a store from writing outside the table's active region. It sits in the store, because the
// HTTP middleware, dedupe.Do and operators write without calling [Store.Check].
//
// Invariants:
//   - No write is sent before the status has been read. Only a local server is trusted without one.
//   - A read that fails keeps the last status, or one throttled read would stop all payments. While reads keep
//     failing, only the write that reads waits for the response.
//   - No status counts after maxRegionStatusAge. A region's outage both fails the read and causes the failover, so a
//     process with an older status knows no more than a new one.
//   - An attempt that was claimed here may write until it ends. Its side effect happens anyway, and must be recorded.
type activeRegionGuard struct {
	last        atomic.Pointer[cachedRegionStatus] // nil before the first
	refreshLock chan struct{}                      // lets one caller read for all
}

// A cachedRegionStatus is never changed, only replaced.
type cachedRegionStatus struct {
	regionWriteStatus

	fetchedAt  time.Time // of the read that gave the status
	refreshAt  time.Time // when the next read is due
	readFailed bool      // The last read has failed, so the status comes from an earlier one.
}

func newActiveRegionGuard() *activeRegionGuard {
	return &activeRegionGuard{refreshLock: make(chan struct{}, 1)}
}

// wallNow leaves out the monotonic clock, which may stand still while Lambda is frozen.
func wallNow() time.Time { return time.Now().Round(0) }

// withRegionGuard makes a write, if this region may make it. write returns a record only with a conflict.
func (s *Store) withRegionGuard(ctx context.Context, write func() (*store.Record, error)) (*store.Record, error) {
	if !engine.IsOwnerWrite(ctx) {
		if err := s.checkRegionActive(ctx); err != nil {
			return nil, err
		}
	}
	return write()
}

// checkRegionActive returns an error unless the client's region may write.
func (s *Store) checkRegionActive(ctx context.Context) error {
	if !s.regionGuard.last.Load().isFresh() {
		err := s.callWithTimeout(ctx, s.refreshRegionStatus)
		if err != nil && (!s.regionGuard.last.Load().isUsableAsFallback() || ctx.Err() != nil) {
			return err
		}
	}
	if v := s.regionGuard.last.Load(); v != nil && v.writeErr != nil {
		return fmt.Errorf("%w: %w", store.ErrMisconfigured, v.writeErr)
	}
	return nil
}

// refreshRegionStatus reads the active region, unless another caller has done so meanwhile.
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
	began := time.Now()
	v, err := s.fetchRegionStatus(ctx, s.describeTable)
	if err != nil {
		// A caller that gives up early says nothing about the table, and must not let others write unchecked.
		cutShort := ctx.Err() != nil && time.Since(began) < min(minFailedReadDuration, s.cfg.CallTimeout/2)
		if last.isUsableAsFallback() && !cutShort {
			s.keepStaleRegionStatus(ctx, last, err)
		}
		return err
	}
	v = s.updateRegionStatus(v)
	if v.warning != "" && (last == nil || last.warning != v.warning) {
		s.warn(ctx, v.warning)
	}
	return nil
}

// keepStaleRegionStatus keeps the last status a little longer. It warns once for each run of failed reads.
func (s *Store) keepStaleRegionStatus(ctx context.Context, last *cachedRegionStatus, cause error) {
	kept := *last
	kept.refreshAt = wallNow().Add(regionRetryInterval)
	kept.readFailed = true
	if s.regionGuard.last.CompareAndSwap(last, &kept) && !last.readFailed && last.writeErr == nil {
		s.warn(ctx, warnRegionUnreadable, "err", cause)
	}
}

// updateRegionStatus keeps the status of a read, and returns it as it applies to this process.
func (s *Store) updateRegionStatus(v regionWriteStatus) regionWriteStatus {
	g := s.regionGuard
	if last := g.last.Load(); last.allowsWrites() && errors.Is(v.writeErr, errNoActiveRegion) {
		// The table got a replica while this process ran, and nobody has named an active region yet. Processes that
		// start in the new region refuse to write, unless they are denied DescribeTable. So this one may go on.
		v = regionWriteStatus{warning: warnNoActiveRegion + ": in this region, run " + s.commandLine("table activate")}
	}
	now := wallNow()
	g.last.Store(&cachedRegionStatus{regionWriteStatus: v, fetchedAt: now, refreshAt: now.Add(regionCheckInterval)})
	return v
}

// invalidate makes the next write read the active region again.
func (g *activeRegionGuard) invalidate() {
	if last := g.last.Load(); last != nil {
		g.last.Store(&cachedRegionStatus{regionWriteStatus: last.regionWriteStatus, fetchedAt: last.fetchedAt})
	}
}

// lockRefresh waits until no other caller reads. It gives up at once if the other's read is likely to fail too.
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

// isUsableAsFallback reports whether a write may rely on the status if a read fails. A nil status never counts.
func (s *cachedRegionStatus) isUsableAsFallback() bool {
	return s != nil && time.Since(s.fetchedAt).Abs() <= maxRegionStatusAge
}

// isFresh reports whether a write needs no read.
func (s *cachedRegionStatus) isFresh() bool {
	if !s.isUsableAsFallback() {
		return false
	}
	left := time.Until(s.refreshAt)
	return left > 0 && left <= regionCheckInterval // More time is left only after the clock was set back.
}

// failedRecently is false for an old failure, because an idle or frozen process may have missed a failover since.
func (s *cachedRegionStatus) failedRecently() bool {
	return s.isUsableAsFallback() && s.readFailed && time.Since(s.refreshAt).Abs() <= regionCheckInterval
}
