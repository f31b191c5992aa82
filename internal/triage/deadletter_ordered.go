package triage

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/claimonce/claimonce/internal/detachedctx"
)

// Kafka's dead letters must take effect in order, because a worker may rely on the order of a whole partition, and a
// nearly full commit accepts only the oldest dead letter. They are therefore handled in windows. The dead letters of a
// window are prepared concurrently and then performed in order, and the next window starts once all have a result.

const (
	maxWindowSize = 64
	// windowsPerSecond shrinks the windows at a low rate. The rate may protect a provider, which gets a whole window at
	// once.
	windowsPerSecond = 4
)

// errStopped is the result of a dead letter that was prepared, but would have overtaken the one that stopped the run.
var errStopped = errors.New("stopped because an earlier dead letter failed")

// applyInOrder implements [DeadLetterBatch.Apply] for a source that commits offsets.
func (b *DeadLetterBatch) applyInOrder(
	ctx context.Context, action DeadLetterAction, deadLetters []DeadLetter, perSecond float64, report ReportFunc,
) error {
	callCtx, cancel := detachedctx.WithGracePeriod(ctx, callTimeout)
	defer cancel()
	limiter := newCallLimiter(perSecond)
	for len(deadLetters) > 0 && ctx.Err() == nil {
		results := action.prepareWindow(ctx, callCtx, limiter, nextWindow(deadLetters, perSecond))
		if err := b.performWindow(callCtx, action, deadLetters[:len(results)], results, report); err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		deadLetters = deadLetters[len(results):]
	}
	return context.Cause(ctx)
}

// nextWindow returns the first few dead letters. It ends before a repeated idempotency key, whose record must be reread
// after the earlier dead letter has been sent.
func nextWindow(deadLetters []DeadLetter, perSecond float64) []DeadLetter {
	size := maxWindowSize
	if perSecond > 0 {
		size = int(min(math.Ceil(perSecond/windowsPerSecond), maxWindowSize))
	}
	seen := map[string]bool{}
	for i, l := range deadLetters {
		id := l.Record.Key.ID
		if i == size || id != "" && seen[id] {
			return deadLetters[:i]
		}
		seen[id] = true
	}
	return deadLetters
}

// prepareWindow returns the result of each dead letter that it has started. It starts no more once ctx is done or one
// has failed, because that failure may end the run.
func (action DeadLetterAction) prepareWindow(
	ctx, callCtx context.Context, limiter callLimiter, window []DeadLetter,
) []error {
	var (
		results = make([]error, len(window))
		wg      sync.WaitGroup
		failed  atomic.Bool
	)
	defer wg.Wait()
	for i, l := range window {
		if !limiter.acquire(ctx) || failed.Load() {
			limiter.release()
			return results[:i]
		}
		if results[i] = action.admit(l); results[i] != nil {
			limiter.release()
			return results[:i+1]
		}
		wg.Go(func() {
			defer limiter.release()
			results[i] = action.prepare(callCtx, l)
			failed.CompareAndSwap(false, results[i] != nil)
		})
	}
	return results
}

// performWindow performs the action on the dead letters whose preparation succeeded, reports every result in order, and
// returns report's first error.
func (b *DeadLetterBatch) performWindow(
	ctx context.Context, action DeadLetterAction, window []DeadLetter, prepared []error, report ReportFunc,
) (stopErr error) {
	ready := window
	if i := slices.IndexFunc(prepared, func(err error) bool { return err != nil }); i >= 0 {
		ready = window[:i] // The rest may have to stay behind the one that failed.
	}
	done, togetherErr := action.performTogether(ctx, ready)
	var audits sync.WaitGroup // Each entry can take callTimeout if the audit trail is what has failed.
	defer audits.Wait()
	for i, l := range window {
		err := prepared[i]
		if err == nil && (i >= len(done) || !done[i]) {
			switch {
			case togetherErr != nil:
				err = togetherErr
			case stopErr != nil:
				err = errStopped
			default:
				err = action.perform(ctx, l)
			}
			if err != nil {
				audits.Go(func() { action.auditFailure(ctx, l, err) })
			}
		}
		b.recordResult(l, err)
		stopErr = cmp.Or(stopErr, report(l, err))
	}
	return stopErr
}
