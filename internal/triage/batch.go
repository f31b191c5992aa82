package triage

import (
	"context"
	"errors"
	"sync"

	"github.com/claimonce/claimonce/internal/bulkcall"
	"github.com/claimonce/claimonce/ops/audit"
)

// RateAndProgressOptions configures rate limiting and progress reporting for a bulk decision or an import. The zero
// value disables both.
type RateAndProgressOptions struct {
	// PerSecond is the maximum number of keys to process per second. Set it to leave enough store capacity for the
	// workers.
	PerSecond float64
	// Progress is called after each key, for example to update a progress bar. It is never called concurrently.
	Progress func()
}

// MapConcurrently calls handle on the items with a [bulkcall.Runner], and returns the results in order. It stops at the
// first error.
func MapConcurrently[T, R any](
	ctx context.Context, opts RateAndProgressOptions, items []T, handle func(T) (R, error),
) ([]R, error) {
	results := make([]R, len(items))
	var progressMu sync.Mutex
	errs := bulkcall.NewRunner(opts.PerSecond).Run(ctx, len(items), nil, func(i int) (err error) {
		results[i], err = handle(items[i])
		if err == nil && opts.Progress != nil {
			progressMu.Lock()
			defer progressMu.Unlock()
			opts.Progress()
		}
		return err
	})
	if len(errs) < len(items) {
		errs = append(errs, context.Cause(ctx))
	}
	return results, joinFirstAndAuditErrors(errs)
}

// A RecordReader reads records concurrently until its first error, and one at a time from then on. A throttled table
// may still allow that, and an operator has no flag to slow these reads down.
type RecordReader[T, R any] struct{ sequential bool }

// ReadAll returns the results in order. With an error, it returns those that precede the failed read.
func (r *RecordReader[T, R]) ReadAll(ctx context.Context, items []T, read func(T) (R, error)) (results []R, _ error) {
	if !r.sequential {
		results, err := MapConcurrently(ctx, RateAndProgressOptions{}, items, read)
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

// readUntilFull reads the items with a [RecordReader] and visits the results in order, until room returns 0. Each visit
// may use up one unit of room. It reports whether any items are left.
func readUntilFull[T, R any](
	ctx context.Context, items []T, room func() int, read func(T) (R, error), visit func(R) error,
) (more bool, _ error) {
	var reader RecordReader[T, R]
	for len(items) > 0 && room() > 0 {
		n := min(len(items), room(), bulkcall.MaxConcurrentKeys)
		if reader.sequential {
			n = 1
		}
		results, readErr := reader.ReadAll(ctx, items[:n], read)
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

// joinFirstAndAuditErrors joins the first error with every [audit.UnauditedError] and drops the rest, which usually
// repeat the first. An UnauditedError must be kept because it reports that a record changed and holds the audit entry
// that could not be stored.
func joinFirstAndAuditErrors(errs []error) error {
	var kept []error
	for _, err := range errs {
		if _, unaudited := errors.AsType[*audit.UnauditedError](err); unaudited || err != nil && len(kept) == 0 {
			kept = append(kept, err)
		}
	}
	return errors.Join(kept...)
}
