package redrive

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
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

// ErrStopped is the result of a dead letter that was prepared, but would have overtaken the one that stopped the run.
var ErrStopped = errors.New("stopped because an earlier dead letter failed")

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

// performWindow performs the action on the dead letters whose preparation succeeded, and reports every result in order.
func (action Action) performWindow(
	ctx context.Context, window []DeadLetter, prepared []error, report ReportFunc,
) {
	ready := window
	if i := slices.IndexFunc(prepared, func(err error) bool { return err != nil }); i >= 0 {
		ready = window[:i] // The rest may have to stay behind the one that failed.
	}
	done, togetherErr := action.performTogether(ctx, ready)
	var audits sync.WaitGroup // Each entry can take ten seconds if the audit trail is what has failed.
	defer audits.Wait()
	stopped := false
	for i, l := range window {
		err := prepared[i]
		if err == nil && (i >= len(done) || !done[i]) {
			switch {
			case togetherErr != nil:
				err = togetherErr
			case stopped:
				err = ErrStopped
			default:
				err = action.perform(ctx, l)
			}
			if err != nil {
				audits.Go(func() { action.auditFailure(ctx, l, err) })
			}
		}
		if report(l, err) != nil {
			stopped = true
		}
	}
}
