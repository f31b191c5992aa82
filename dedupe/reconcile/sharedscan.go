package reconcile

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

const (
	// savesPerScan is how often the position is saved in each ScanEvery. A write costs as much as ten empty pages.
	savesPerScan = 12
	// savesPerLease lets the holder be late with two saves.
	savesPerLease = 3
	// releaseTimeout bounds the last write of a stopping process.
	releaseTimeout = 2 * time.Second
)

// A sharedScan is the endless scan of [Group.Run]. Of all processes with the same bookmark, the holder of its lease
// scans. The others look at the bookmark now and then, and one of them goes on when the lease ends.
//
// No guarantee depends on the lease: two scans at once only cost reads. So a process that cannot use the bookmark scans
// alone, and one whose scan fails makes way for the others.
type sharedScan struct {
	*scanner

	mark  *bookmark[leasedPosition]
	token string

	share   time.Duration // of ScanEvery, for each segment
	longest time.Duration // between two saves

	holds     bool          // the last save has taken or renewed the lease
	saveEvery time.Duration // doubles from share to longest, so that a process that soon dies has saved something
	saveAt    time.Time     // by this machine's clock
	began     time.Time     // when the present segment began, or zero
	failures  int           // in a row
}

// A leasedPosition is what the bookmark of a shared scan stores.
type leasedPosition struct {
	position

	Holder string    `json:"holder"`
	Until  time.Time `json:"until"` // zero once the holder has released the lease
}

func (g *Group) newSharedScan() *sharedScan {
	every := g.first().cfg.ScanEvery
	share := every / time.Duration(g.first().tuning.ScanSegments)
	return &sharedScan{
		scanner: g.newScanner(), mark: bookmarkOf[leasedPosition](g, "scan"), token: rand.Text(),
		share: share, longest: max(every/savesPerScan, share), saveEvery: share,
	}
}

func (s *sharedScan) run(ctx context.Context) {
	first := time.Duration(mathrand.Int64N(int64(s.share) + 1)) //nolint:gosec // spreads load, guards nothing
	s.first().repeat(ctx, first, func() (time.Duration, error) { return s.step(ctx) })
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
	wait, err := s.lease(ctx)
	if errors.Is(err, store.ErrConflict) {
		wait = s.share // Another process was quicker.
	} else if err != nil && ctx.Err() == nil {
		alone := fmt.Errorf("the scan's position cannot be shared, so this process scans alone: %w", err)
		s.report(ctx, Event{Kind: KindError, Err: alone})
	}
	if wait > 0 {
		s.holds, s.saveEvery, s.began = false, s.share, time.Time{}
		return wait
	}
	s.holds = s.holds || err == nil
	s.saveAt = time.Now().Add(s.saveEvery)
	s.saveEvery = min(2*s.saveEvery, s.longest)
	return 0
}

func (s *sharedScan) lease(ctx context.Context) (wait time.Duration, _ error) {
	stored, changed, err := s.mark.load(ctx)
	if err != nil {
		return 0, err
	}
	now := s.first().ledger.Now()
	if stored.Holder != s.token {
		if changed {
			s.goOnFrom(stored.position)
		}
		// A lease that lasts much too long comes from a wrong clock, and must not stop the scan.
		if left := stored.Until.Sub(now); left > 0 && left/2 <= savesPerLease*s.longest {
			return min(left, s.longest), nil
		}
	}
	return 0, s.mark.save(ctx, leasedPosition{s.position, s.token, now.Add(savesPerLease * s.saveEvery)})
}

// release saves the position and ends the lease, even if ctx has ended. If that fails, the lease runs out.
func (s *sharedScan) release(ctx context.Context) {
	if !s.holds {
		return
	}
	s.holds, s.saveEvery, s.saveAt = false, s.share, time.Time{}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(releaseTimeout, s.first().tuning.AskDrain))
	defer cancel()
	_ = s.mark.save(ctx, leasedPosition{position: s.position, Holder: s.token})
}
