package triage

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/internal/backoff"
	"github.com/claimonce/claimonce/ops/audit"
)

// maxConcurrentKeys is how many keys, or their dead letters, are handled concurrently. Each makes its own requests to
// the store, so handling a million keys sequentially would take half a day.
const maxConcurrentKeys = 16

// RateAndProgressOptions configures rate limiting and progress reporting for a bulk decision or an import. The zero
// value disables both.
type RateAndProgressOptions struct {
	// PerSecond is the maximum number of keys to process per second. Set it to leave enough store capacity for the
	// workers.
	PerSecond float64
	// Progress is called after each key, for example to update a progress bar. It is never called concurrently.
	Progress func()
}

// mapConcurrently calls handle on the items concurrently and returns the results in order. After an error it starts no
// new calls but lets those in flight finish, because a canceled write could be applied without its audit entry.
func mapConcurrently[T, R any](
	ctx context.Context, opts RateAndProgressOptions, items []T, handle func(T) (R, error),
) ([]R, error) {
	var (
		results = make([]R, len(items))
		slots   = make(chan struct{}, maxConcurrentKeys)
		wg      sync.WaitGroup
		mu      sync.Mutex // guards errs and serializes calls to Progress
		errs    []error
		stopped atomic.Bool
	)
	start := time.Now()
	for i, item := range items {
		opts.throttle(ctx, start, i)
		slots <- struct{}{}
		if stopped.Load() || ctx.Err() != nil {
			wg.Wait()
			return results, joinFirstAndAuditErrors(append(errs, context.Cause(ctx)))
		}
		wg.Go(func() {
			defer func() { <-slots }()
			var err error
			results[i], err = handle(item)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				stopped.Store(true)
				errs = append(errs, err)
			} else if opts.Progress != nil {
				opts.Progress()
			}
		})
	}
	wg.Wait()
	return results, joinFirstAndAuditErrors(errs)
}

// A recordReader reads records concurrently until its first error, and one at a time from then on. A throttled table
// may still allow that, and an operator has no flag to slow these reads down.
type recordReader[T, R any] struct{ sequential bool }

// readAll returns the results in order. With an error, it returns those that precede the failed read.
func (r *recordReader[T, R]) readAll(ctx context.Context, items []T, read func(T) (R, error)) (results []R, _ error) {
	if !r.sequential {
		results, err := mapConcurrently(ctx, RateAndProgressOptions{}, items, read)
		if err == nil {
			return results, nil
		}
		if ctx.Err() != nil {
			return nil, err
		}
		r.sequential = true
	}
	for _, item := range items {
		result, err := read(item)
		if err != nil {
			return results, err
		}
		results = append(results, result)
	}
	return results, nil
}

// readUntilFull reads the items with a [recordReader] and visits the results in order, until room returns 0. Each visit
// may use up one unit of room. It reports whether any items are left.
func readUntilFull[T, R any](
	ctx context.Context, items []T, room func() int, read func(T) (R, error), visit func(R) error,
) (more bool, _ error) {
	var reader recordReader[T, R]
	for len(items) > 0 && room() > 0 {
		n := min(len(items), room(), maxConcurrentKeys)
		if reader.sequential {
			n = 1
		}
		results, readErr := reader.readAll(ctx, items[:n], read)
		for _, result := range results {
			if err := visit(result); err != nil {
				return false, err
			}
		}
		if readErr != nil {
			return false, readErr
		}
		items = items[n:]
	}
	return len(items) > 0, nil
}

// throttle waits until the item at index is due. Due times are computed relative to start because sub-millisecond
// sleeps take much longer than requested, so a fixed pause between items would fall behind the target rate.
func (opts RateAndProgressOptions) throttle(ctx context.Context, start time.Time, index int) {
	if opts.PerSecond > 0 {
		due := start.Add(time.Duration(float64(index) / opts.PerSecond * float64(time.Second)))
		backoff.Sleep(ctx, time.Until(due))
	}
}

// joinFirstAndAuditErrors joins the first error with every [audit.UnauditedError] and drops the rest, which usually
// repeat the first. An UnauditedError must be kept because it reports that a record changed and holds the audit entry
// that could not be stored.
func joinFirstAndAuditErrors(errs []error) error {
	var kept []error
	for i, err := range errs {
		if _, unaudited := errors.AsType[*audit.UnauditedError](err); i == 0 || unaudited {
			kept = append(kept, err)
		}
	}
	return errors.Join(kept...)
}
