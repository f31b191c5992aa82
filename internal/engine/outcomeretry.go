package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// writeOutcome retries until the outcome is written or refused. Between tries it renews the lease, so that nobody takes
// over an operation that is already done.
func (op *Operation) writeOutcome(ctx context.Context, ev rules.Event, tried *casAttempts) (*applied, error) {
	if err := op.writing.lock(ctx); err != nil {
		return tried.last.unchanged(op.rec), err
	}
	defer op.writing.unlock()
	ev = withEnds(ev, op.ends)
	backoff := newBackoff()
	untilRenewal := func(int) bool {
		return retry.Sleep(ctx, backoff.Next()) && time.Since(op.wroteAt) < op.ledger.cfg.RenewEvery
	}
	failures, bodyDropped := outcomeFailures{op: op}, false
	defer failures.notify(ctx, nil)
	for {
		w, err := op.write(ctx, ev, untilRenewal, tried)
		op.ledger.observe(ctx, ev, w, err, op.claimedAt)
		_, completes := ev.(rules.Complete)
		switch {
		case err == nil:
			if w.Write {
				op.rec = w.Next
			}
			return w, nil
		case w.Next.Result != nil && errors.Is(err, store.ErrTooLarge) && !bodyDropped:
			ev, bodyDropped = op.withoutBody(ctx, ev, err), true
			continue
		case ctx.Err() != nil, IsAny(err, store.ErrNewerSchema, store.ErrDamaged, store.ErrTooLarge, store.ErrRejected,
			errStorePanicked):
			return w, err
		}
		failures.add(ctx, ev, err)
		// The ledger returns these two errors without a back-off.
		if IsAny(err, store.ErrConflict, store.ErrSetup) && !retry.Sleep(ctx, backoff.Next()) {
			return w, err
		}
		renewed := op.renewOnce(ctx)
		if completes && tried.tx != nil && failures.setupRejected(err, renewed) {
			return w, fmt.Errorf("%w: %w", store.ErrRejected, err)
		}
	}
}

// withoutBody is rarely needed. Inlined, it would enlarge the stack of every completion.
//
//go:noinline
func (op *Operation) withoutBody(ctx context.Context, ev rules.Event, why error) rules.Event {
	if c, ok := ev.(rules.Complete); ok {
		c.Result = new(op.ledger.dropBody(ctx, op.key, *c.Result, why))
		return c
	}
	if f, ok := ev.(rules.Fail); ok && f.Result != nil {
		f.Result = new(op.ledger.dropBody(ctx, op.key, *f.Result, why))
		return f
	}
	return ev
}

func newBackoff() retry.Backoff {
	return retry.Backoff{Base: 100 * time.Millisecond, Top: 5 * time.Second}
}

// outcomeFailures reports an outcome that cannot be written. The lease is still renewed, so nothing else would show
// that the worker is stuck. The first failure is not reported, because one retry usually succeeds.
type outcomeFailures struct {
	op         *Operation
	count      int
	since      time.Time
	logged     time.Time
	setupSince time.Time // since when only the transaction fails, with ErrSetup
}

func (f *outcomeFailures) add(ctx context.Context, ev rules.Event, err error) {
	if f.count++; f.count == 1 {
		f.since = time.Now()
		return
	}
	f.notify(ctx, err)
	if time.Since(f.logged) >= time.Minute {
		f.logged = time.Now()
		f.op.log().ErrorContext(ctx, "an outcome cannot be written; its worker keeps retrying and takes no other work",
			"event", ev.Name(), "tries", f.count, "for", time.Since(f.since), "err", err)
	}
}

func (f *outcomeFailures) notify(ctx context.Context, err error) {
	callback := f.op.conditions.Unwritten
	if callback == nil || f.count < 2 {
		return
	}
	if fault := guard.Call(func() { callback(err) }); fault != nil {
		f.op.log().ErrorContext(ctx, "the Unwritten callback failed", "err", fault)
	}
}

// setupRejected reports whether the transaction has failed with ErrSetup for a whole lease while renewals worked.
// The application's own table is then at fault. Giving up is safe: after a renewal, no earlier try can be committed.
func (f *outcomeFailures) setupRejected(err error, renewed bool) bool {
	if !errors.Is(err, store.ErrSetup) || !renewed {
		f.setupSince = time.Time{}
		return false
	}
	if f.setupSince.IsZero() {
		f.setupSince = time.Now()
	}
	return time.Since(f.setupSince) >= f.op.ledger.cfg.Lease
}
