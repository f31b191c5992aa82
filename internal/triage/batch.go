package triage

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/internal/stdext/backoff"
	"github.com/claimonce/claimonce/ops/audit"
)

// concurrentCalls is how many keys are read or written at a time. One at a time, a million keys would take half a day.
const concurrentCalls = 16

// RateAndProgressOptions sets the rate limit of a bulk decision or an import, and reports its progress.
// The zero value does neither.
type RateAndProgressOptions struct {
	// PerSecond is the maximum number of keys to handle in a second.
	// Set it to leave the store's capacity to the workers.
	PerSecond float64
	// Progress feeds a progress bar. It is called after each key, by one goroutine at a time.
	Progress func()
}

// mapConcurrently handles several items at a time, and returns their results in order.
// After an error it begins no further item.
// It lets the running calls end, because a write that is cut off may land without its audit entry.
func mapConcurrently[T, R any](
	ctx context.Context, opts RateAndProgressOptions, items []T, handle func(T) (R, error),
) ([]R, error) {
	var (
		found   = make([]R, len(items))
		slots   = make(chan struct{}, concurrentCalls)
		calls   sync.WaitGroup
		mu      sync.Mutex // guards errs and the calls of Progress
		errs    []error
		stopped atomic.Bool
	)
	start := time.Now()
	for i, item := range items {
		opts.throttle(ctx, start, i)
		slots <- struct{}{}
		if stopped.Load() || ctx.Err() != nil {
			calls.Wait()
			return found, joinFirstAndAuditErrors(append(errs, context.Cause(ctx)))
		}
		calls.Go(func() {
			defer func() { <-slots }()
			var err error
			found[i], err = handle(item)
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
	calls.Wait()
	return found, joinFirstAndAuditErrors(errs)
}

// throttle waits until the item at index is due. It schedules from start, because a fixed pause between items would
// fall behind: a sleep of a fraction of a millisecond takes much longer than asked.
func (opts RateAndProgressOptions) throttle(ctx context.Context, start time.Time, index int) {
	if opts.PerSecond > 0 {
		due := start.Add(time.Duration(float64(index) / opts.PerSecond * float64(time.Second)))
		backoff.Sleep(ctx, time.Until(due))
	}
}

// joinFirstAndAuditErrors leaves out the later errors, which repeat the first.
// It keeps each [audit.UnauditedError], because that reports a record that has changed, and holds the audit entry that
// could not be stored.
func joinFirstAndAuditErrors(errs []error) error {
	var kept []error
	for i, err := range errs {
		if _, unaudited := errors.AsType[*audit.UnauditedError](err); i == 0 || unaudited {
			kept = append(kept, err)
		}
	}
	return errors.Join(kept...)
}
