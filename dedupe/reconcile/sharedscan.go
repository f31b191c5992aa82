package reconcile

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/store"
)

const (
	// savesPerScan is how often the position is saved in each ScanEvery. A write costs as much as ten empty pages.
	savesPerScan = 12
	// savesPerLease lets the holder be late with two saves.
	savesPerLease = 3
)

// A sharedScan is the endless scan of [Group.Run]. Of all processes with the same bookmark, the holder of its lease
// scans. The others look at the bookmark now and then, and one of them goes on when the lease ends.
//
// No guarantee depends on the lease: two scans at once only cost reads. So a process that cannot use the bookmark scans
// alone, and one whose scan fails makes way for the others.
type sharedScan struct {
	*scanner

	lease *lease[position]

	share   time.Duration // of ScanEvery, for each segment
	longest time.Duration // between two saves

	saveEvery time.Duration // doubles from share to longest, so that a process that soon dies has saved something
	saveAt    time.Time     // by this machine's clock
	began     time.Time     // when the present segment began, or zero
	failures  int           // in a row
	unshared  int           // failures of the bookmark in a row
}

func (g *Group) newSharedScan() *sharedScan {
	every := g.first().cfg.ScanEvery
	share := every / time.Duration(g.first().tuning.ScanSegments)
	s := &sharedScan{scanner: g.newScanner(), share: share, longest: max(every/savesPerScan, share), saveEvery: share}
	s.lease = newLease(g, "scan", savesPerLease*s.longest, &s.position, s.goOnFrom)
	return s
}

func (s *sharedScan) run(ctx context.Context) {
	s.first().repeat(ctx, retry.UpTo(s.share), func() (time.Duration, error) { return s.step(ctx) })
	s.release(ctx)
}

// step reads one page, unless another process scans. It returns the pause before the next step.
func (s *sharedScan) step(ctx context.Context) (time.Duration, error) {
	if !time.Now().Before(s.saveAt) {
		if wait := s.takeTurn(ctx); wait > 0 {
			return wait, nil
		}
	}
	if s.began.IsZero() {
		s.began = time.Now()
	}
	ended, err := s.advance(ctx, s.plan)
	if !ended && err == nil {
		return 0, nil
	}
	pause := max(s.share-time.Since(s.began), 0)
	s.began = time.Time{}
	if err == nil {
		s.failures = 0
		return pause, nil
	}
	s.release(ctx) // The fault may be this process's own.
	pause = max(pause, min(s.first().pause(s.failures), s.first().cfg.ScanEvery))
	s.failures++
	return pause, err
}

// plan leaves a record to its runner, and does not wait. Otherwise one slow provider would hold up every operation.
func (s *sharedScan) plan(key dedupe.Key) error {
	s.runnerOf(key).agenda.hurry(key, time.Now())
	return nil
}

// takeTurn saves the position and takes or renews the lease. If another process holds it, it returns how long to wait.
func (s *sharedScan) takeTurn(ctx context.Context) (wait time.Duration) {
	left, err := s.lease.take(ctx, savesPerLease*s.saveEvery)
	switch {
	case errors.Is(err, store.ErrConflict):
		wait = s.share // Another process was quicker.
	case err != nil:
		wait = s.withoutBookmark(ctx, err)
	case left > 0: // The jitter keeps the fleet from racing for a lease that ends.
		s.unshared = 0
		wait = min(left+retry.UpTo(s.share), s.longest)
	default:
		s.unshared = 0
	}
	if wait > 0 {
		s.saveEvery, s.began = s.share, time.Time{}
		return wait
	}
	s.saveAt = time.Now().Add(s.saveEvery)
	s.saveEvery = min(2*s.saveEvery, s.longest)
	return 0
}

// withoutBookmark lets the holder go on. Any other process tries again before it scans alone: a throttled table fails
// for all processes, and a scan by each would throttle it more.
func (s *sharedScan) withoutBookmark(ctx context.Context, err error) (wait time.Duration) {
	s.unshared++
	if ctx.Err() != nil || !s.lease.holds && s.unshared < samePage {
		return s.share
	}
	alone := fmt.Errorf("the scan's position cannot be shared, so this process scans alone: %w", err)
	s.report(ctx, Event{Kind: KindError, Err: alone})
	return 0
}

// release saves the position and ends the lease.
func (s *sharedScan) release(ctx context.Context) {
	if s.lease.holds {
		s.saveEvery, s.saveAt = s.share, time.Time{}
	}
	s.lease.release(ctx)
}
