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

const (
	// verdictLasts is how soon a running process notices a failover. It costs one read in that time.
	verdictLasts = time.Minute
	// maxVerdictAge is how long a verdict may stand in for reads that fail.
	maxVerdictAge = 5 * time.Minute
	// readAgainAfter is the pause after a read that failed.
	readAgainAfter = 5 * time.Second
	// minFailedRead is how long a read must have lasted before the end of its context counts as the table's failure.
	minFailedRead = 500 * time.Millisecond
)

const warnRegionUnread = "its active region cannot be read, so writes will stop five minutes after the last answer"

// A regionGuard keeps a store from writing outside the table's active region. It sits in the store, because the HTTP
// edge, dedupe.Do and operators write without calling [Store.Check].
//
// Invariants:
//   - No write leaves before the first verdict. Only a local server is trusted without one.
//   - A read that fails keeps the last verdict, or one throttled read would stop all payments. While reads keep
//     failing, only the write that reads waits for the answer.
//   - No verdict counts after maxVerdictAge. A region's outage both fails the read and causes the failover, so a
//     process with an older verdict knows no more than a new one.
//   - An attempt that was claimed here may write until it ends. Its effect happens anyway, and must be recorded.
type regionGuard struct {
	last atomic.Pointer[datedVerdict] // nil before the first
	turn chan struct{}                // lets one caller read for all
}

// A datedVerdict is never changed, only replaced.
type datedVerdict struct {
	regionVerdict

	answeredAt time.Time // of the read that gave the verdict
	until      time.Time // when the next read is due
	readFailed bool      // The last read has failed, so the verdict comes from an earlier one.
}

func newRegionGuard() *regionGuard { return &regionGuard{turn: make(chan struct{}, 1)} }

// wallNow leaves out the monotonic clock, which may stand still while Lambda is frozen.
func wallNow() time.Time { return time.Now().Round(0) }

// guarded makes a write, if this region may make it. write returns a record only with a conflict.
func (s *Store) guarded(ctx context.Context, write func() (*store.Record, error)) (*store.Record, error) {
	if !engine.IsOwnersWrite(ctx) {
		if err := s.admit(ctx); err != nil {
			return nil, err
		}
	}
	return write()
}

// admit returns an error unless the client's region may write.
func (s *Store) admit(ctx context.Context) error {
	if !s.guard.last.Load().fresh() {
		err := s.limited(ctx, s.refreshVerdict)
		if err != nil && (!s.guard.last.Load().counts() || ctx.Err() != nil) {
			return err
		}
	}
	if v := s.guard.last.Load(); v != nil && v.refusal != nil {
		return fmt.Errorf("%w: %w", store.ErrSetup, v.refusal)
	}
	return nil
}

// refreshVerdict reads the active region, unless another caller has done so meanwhile.
func (s *Store) refreshVerdict(ctx context.Context) error {
	if s.emulated && s.guard.last.Load() == nil {
		return nil
	}
	if taken, err := s.guard.takeTurn(ctx); !taken {
		return err
	}
	defer func() { <-s.guard.turn }()
	last := s.guard.last.Load()
	if last.fresh() {
		return nil
	}
	began := time.Now()
	v, err := s.judgeRegion(ctx, s.describe)
	if err != nil {
		// A caller that gives up early says nothing about the table, and must not let others write unchecked.
		cutShort := ctx.Err() != nil && time.Since(began) < min(minFailedRead, s.cfg.CallTimeout/2)
		if last.counts() && !cutShort {
			s.keepAfterFailure(ctx, last, err)
		}
		return err
	}
	v = s.guard.renew(v)
	if v.warning != "" && (last == nil || last.warning != v.warning) {
		s.warn(ctx, v.warning)
	}
	return nil
}

// keepAfterFailure keeps the last verdict a little longer. It warns once for each run of failed reads.
func (s *Store) keepAfterFailure(ctx context.Context, last *datedVerdict, cause error) {
	kept := *last
	kept.until = wallNow().Add(readAgainAfter)
	kept.readFailed = true
	if s.guard.last.CompareAndSwap(last, &kept) && !last.readFailed && last.refusal == nil {
		s.warn(ctx, warnRegionUnread, "err", cause)
	}
}

// renew keeps the verdict of a read, and returns it as it applies to this process.
func (g *regionGuard) renew(v regionVerdict) regionVerdict {
	if last := g.last.Load(); last.admits() && errors.Is(v.refusal, errNoRegion) {
		v = regionVerdict{warning: warnNoRegion} // A replica was added. Its region is refused, so this one may go on.
	}
	now := wallNow()
	g.last.Store(&datedVerdict{regionVerdict: v, answeredAt: now, until: now.Add(verdictLasts)})
	return v
}

// expire makes the next write read the active region again.
func (g *regionGuard) expire() {
	if last := g.last.Load(); last != nil {
		g.last.Store(&datedVerdict{regionVerdict: last.regionVerdict, answeredAt: last.answeredAt})
	}
}

// takeTurn waits until no other caller reads. It gives up at once if the other's read is likely to fail too.
func (g *regionGuard) takeTurn(ctx context.Context) (taken bool, _ error) {
	if g.last.Load().failedLately() {
		select {
		case g.turn <- struct{}{}:
			return true, nil
		default:
			return false, nil
		}
	}
	select {
	case g.turn <- struct{}{}:
		return true, nil
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
}

// admits reports whether the verdict allows writes, whatever its age. A nil verdict does not.
func (v *datedVerdict) admits() bool { return v != nil && v.refusal == nil }

// counts reports whether a write may rely on the verdict if a read fails. A nil verdict never counts.
func (v *datedVerdict) counts() bool {
	return v != nil && time.Since(v.answeredAt).Abs() <= maxVerdictAge
}

// fresh reports whether a write needs no read.
func (v *datedVerdict) fresh() bool {
	if !v.counts() {
		return false
	}
	left := time.Until(v.until)
	return left > 0 && left <= verdictLasts // More time is left only after the clock was set back.
}

// failedLately is false for an old failure, because an idle or frozen process may have missed a failover since.
func (v *datedVerdict) failedLately() bool {
	return v.counts() && v.readFailed && time.Since(v.until).Abs() <= verdictLasts
}
