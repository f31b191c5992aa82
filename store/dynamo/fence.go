package dynamo

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/store"
)

const (
	// verdictLasts is how soon a running process notices a failover. It costs one read in that time.
	verdictLasts = time.Minute
	// lookAgainAfter is the pause after a look that got no answer.
	lookAgainAfter = 5 * time.Second
	// fairLook is how long a look must have lasted before the end of its context counts as no answer.
	fairLook = 500 * time.Millisecond
)

// A fence keeps a store from writing outside the table's active region. It sits in the store, because the HTTP edge,
// dedupe.Do and operators write without a start's check.
//
//   - No write leaves before the first verdict. Only a local server is trusted without one.
//   - A look that gets no answer keeps the last verdict. Otherwise a throttled read would stop all payments.
//     While looks keep failing, only the write that looks waits for it.
//   - An attempt that was claimed here may write until it ends. Its effect happens anyway, and must be recorded.
type fence struct {
	last   atomic.Pointer[datedVerdict] // nil before the first
	turn   chan struct{}                // lets one caller look for all
	owners sync.Map                     // the tokens of this store's attempts that are in progress
}

type datedVerdict struct {
	regionVerdict

	until      time.Time
	unanswered bool // The last look has failed, so the verdict is an older one.
}

func newFence() *fence { return &fence{turn: make(chan struct{}, 1)} }

// keep stores a verdict. It uses the wall clock, because the monotonic one may stand still while Lambda is frozen.
func (f *fence) keep(v regionVerdict, lasts time.Duration) {
	f.last.Store(&datedVerdict{regionVerdict: v, until: time.Now().Add(lasts).Round(0)})
}

// prolong keeps the last verdict a little longer, after a look that got no answer.
func (f *fence) prolong(last *datedVerdict) {
	f.last.CompareAndSwap(last, &datedVerdict{last.regionVerdict, time.Now().Add(lookAgainAfter).Round(0), true})
}

// renew keeps the verdict of a look, and returns it as it applies to this process.
func (f *fence) renew(v regionVerdict) regionVerdict {
	if last := f.last.Load(); last != nil && last.refusal == nil && errors.Is(v.refusal, errNoRegion) {
		v = regionVerdict{warning: warnNoRegion} // A replica was added. Its region is refused, so this one may go on.
	}
	f.keep(v, verdictLasts)
	return v
}

// takeTurn waits until no other caller looks. It gives up at once if the other's look is likely to fail too.
func (f *fence) takeTurn(ctx context.Context) (taken bool, _ error) {
	if f.last.Load().latelyUnanswered() {
		select {
		case f.turn <- struct{}{}:
			return true, nil
		default:
			return false, nil
		}
	}
	select {
	case f.turn <- struct{}{}:
		return true, nil
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
}

// expire makes the next write look again.
func (f *fence) expire() {
	if last := f.last.Load(); last != nil {
		f.keep(last.regionVerdict, 0)
	}
}

func (v *datedVerdict) fresh() bool {
	if v == nil {
		return false
	}
	left := time.Until(v.until)
	return left > 0 && left <= verdictLasts // More time is left only after the clock was set back.
}

// latelyUnanswered is false for an old failure, because an idle or frozen process may have missed a failover since.
func (v *datedVerdict) latelyUnanswered() bool {
	return v != nil && v.unanswered && time.Since(v.until).Abs() <= verdictLasts
}

// fenced makes the write of next, if this region may make it. write returns a record only with a conflict.
func (s *Store) fenced(
	ctx context.Context, next *store.Record, write func() (*store.Record, error),
) (*store.Record, error) {
	if _, running := s.fence.owners.Load(next.Owner); !running {
		if err := s.admit(ctx); err != nil {
			return nil, err
		}
	}
	current, err := write()
	switch {
	case err == nil:
		s.fence.noteStored(next.Owner, next)
	case errors.Is(err, store.ErrConflict):
		s.fence.noteStored(next.Owner, current)
	}
	return current, err
}

// noteStored follows an attempt by the record that the table holds now, which is nil if there is none.
func (f *fence) noteStored(owner string, stored *store.Record) {
	if owner != "" && stored != nil && stored.Owner == owner && stored.State == store.StateInProgress {
		f.owners.Store(owner, nil)
	} else {
		f.owners.Delete(owner)
	}
}

// admit returns an error unless the client's region may write.
func (s *Store) admit(ctx context.Context) error {
	if !s.fence.last.Load().fresh() {
		err := s.bare(ctx, s.lookAtRegion)
		if err != nil && (s.fence.last.Load() == nil || ctx.Err() != nil) {
			return err
		}
	}
	if v := s.fence.last.Load(); v != nil && v.refusal != nil {
		return fmt.Errorf("%w: %w", store.ErrSetup, v.refusal)
	}
	return nil
}

// lookAtRegion renews the verdict, unless another caller has done so meanwhile.
func (s *Store) lookAtRegion(ctx context.Context) error {
	if s.emulated && s.fence.last.Load() == nil {
		return nil
	}
	if taken, err := s.fence.takeTurn(ctx); !taken {
		return err
	}
	defer func() { <-s.fence.turn }()
	last, began := s.fence.last.Load(), time.Now()
	if last.fresh() {
		return nil
	}
	v, err := s.judgeRegion(ctx, s.describe)
	if err != nil {
		// A caller that gives up early says nothing about the table, and must not let others write unchecked.
		cutShort := ctx.Err() != nil && time.Since(began) < min(fairLook, s.cfg.CallTimeout/2)
		if last != nil && !cutShort {
			s.fence.prolong(last)
		}
		return err
	}
	v = s.fence.renew(v)
	if v.warning != "" && (last == nil || last.warning != v.warning) {
		s.warn(ctx, v.warning)
	}
	return nil
}
