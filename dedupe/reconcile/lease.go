package reconcile

import (
	"context"
	"crypto/rand"
	"time"
)

// releaseTimeout bounds the last write of a stopping process.
const releaseTimeout = 2 * time.Second

// A lease lets one of several like processes do work that all of them need. Its holder shares a T with the others.
//
// No guarantee depends on a lease: two holders at once only cost reads.
type lease[T any] struct {
	mark  *bookmark[leased[T]]
	token string
	// longest is the longest lease that a holder takes.
	longest time.Duration
	// shared is this process's T. adopt gets the T of another process.
	shared *T
	adopt  func(T)

	holds bool // the last save has taken or renewed the lease
}

// leased is what the bookmark of a lease stores.
type leased[T any] struct {
	Shared T         `json:"shared"`
	Holder string    `json:"holder"`
	Until  time.Time `json:"until"` // zero once the holder has released the lease
}

func newLease[T any](g *Group, purpose string, longest time.Duration, shared *T, adopt func(T)) *lease[T] {
	return &lease[T]{
		mark: bookmarkOf[leased[T]](g, purpose), token: rand.Text(), longest: longest, shared: shared, adopt: adopt,
	}
}

// take saves the T, and takes or renews the lease. If another process holds it, take returns for how much longer.
// The error wraps [store.ErrConflict] if another process was quicker.
func (l *lease[T]) take(ctx context.Context, length time.Duration) (left time.Duration, _ error) {
	stored, changed, err := l.mark.load(ctx)
	if err != nil {
		return 0, err
	}
	now := l.mark.ledger.Now()
	if stored.Holder != l.token {
		l.holds = false
		if changed {
			l.adopt(stored.Shared)
		}
		// A lease that lasts much too long comes from a wrong clock, and must not stop the work.
		if left := stored.Until.Sub(now); left > 0 && left/2 <= l.longest {
			return left, nil
		}
	}
	if err := l.mark.save(ctx, leased[T]{*l.shared, l.token, now.Add(length)}); err != nil {
		return 0, err
	}
	l.holds = true
	return 0, nil
}

// release saves the T and ends the lease, even if ctx has ended. If that fails, the lease runs out.
func (l *lease[T]) release(ctx context.Context) {
	if !l.holds {
		return
	}
	l.holds = false
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(releaseTimeout, l.mark.ledger.Tuning().AskDrain))
	defer cancel()
	_ = l.mark.save(ctx, leased[T]{Shared: *l.shared, Holder: l.token})
}
