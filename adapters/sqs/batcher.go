package sqs

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/retry"
)

// batchLimit: https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-batch-api-actions.html
const batchLimit = 10

const lingerTime = time.Second

// A batcher gathers entries of concurrent callers into calls of up to ten. If no call is running, an entry leaves at
// once. Otherwise entries wait until there are ten, the running call returns, or the gather time ends.
// An entry that lingers waits for lingerTime instead, unless others take it along. An idle batcher has no goroutine.
type batcher[T any] struct {
	gather time.Duration
	send   sender[T]
	parent context.Context    //nolint:containedctx // All calls derive from it.
	cut    context.CancelFunc // ends all calls

	mu      sync.Mutex
	pending []*entry[T]
	calls   int   // under way
	made    int64 // calls so far
	sent    int64 // entries in them
	timer   *time.Timer
	urgent  bool // A pending entry does not linger.
	closed  bool
	running sync.WaitGroup
}

// A sender sends a batch. It reports each value's result once, by index, as soon as the result is known.
type sender[T any] func(ctx context.Context, values []T, report func(i int, err error))

type entry[T any] struct {
	value T
	until time.Time // when its caller's invocation is over; zero outside a function
	ended func(error)
	done  chan error
}

func (e *entry[T]) end(err error) {
	e.ended(err)
	e.done <- err
}

func newBatcher[T any](gather time.Duration, send sender[T]) *batcher[T] {
	b := &batcher[T]{gather: gather, send: send}
	b.parent, b.cut = context.WithCancel(context.Background()) //nolint:gosec // Only Close needs to cut the calls.
	return b
}

// do waits for the entry's result. If ctx ends first, an unsent entry is withdrawn, and a sent one goes on.
// ended is called exactly once, when the entry can no longer change anything. That may be after do returns.
// If lingerUntil is not nil, the entry lingers while that channel is open.
func (b *batcher[T]) do(ctx context.Context, v T, lingerUntil <-chan struct{}, ended func(error)) error {
	select {
	case <-lingerUntil:
		lingerUntil = nil
	default:
	}
	e := &entry[T]{v, retry.End(ctx), ended, make(chan error, 1)}
	if !b.add(e, lingerUntil != nil) {
		ended(errClosed)
		return errClosed
	}
	for waiting := true; waiting; {
		select {
		case err := <-e.done:
			return err
		case <-lingerUntil:
			lingerUntil = nil
			b.flush()
		case <-ctx.Done():
			waiting = false
		}
	}
	err := context.Cause(ctx)
	if b.withdraw(e) {
		ended(err)
	}
	return err
}

func (b *batcher[T]) add(e *entry[T], lingers bool) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return false
	}
	b.pending = append(b.pending, e)
	switch {
	case len(b.pending) >= batchLimit || b.calls == 0 && !lingers:
		b.flushLocked()
	case lingers && b.timer == nil:
		b.timer = time.AfterFunc(lingerTime, b.flush)
	case !lingers && !b.urgent:
		if b.timer != nil {
			b.timer.Stop()
		}
		b.timer, b.urgent = time.AfterFunc(b.gather, b.flush), true
	}
	return true
}

func (b *batcher[T]) withdraw(e *entry[T]) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := slices.Index(b.pending, e)
	if i < 0 {
		return false
	}
	b.pending = slices.Delete(b.pending, i, i+1)
	return true
}

func (b *batcher[T]) flush() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.flushLocked()
}

// flushLocked sends the pending entries. There are none after close, so no call starts during wait.
func (b *batcher[T]) flushLocked() {
	if b.timer != nil {
		b.timer.Stop()
		b.timer, b.urgent = nil, false
	}
	for len(b.pending) > 0 {
		n := min(len(b.pending), batchLimit)
		batch := slices.Clone(b.pending[:n])
		b.pending = slices.Delete(b.pending, 0, n)
		b.calls++
		b.made++
		b.sent += int64(n)
		b.running.Go(func() { b.call(batch) })
	}
}

// callTime limits a batch and its retries. A batch has its own context, so one caller cannot cancel the others.
const callTime = 30 * time.Second

// timeFor ends a call with the last invocation that waits for it. Otherwise Lambda would freeze the call.
func timeFor[T any](batch []*entry[T]) (longest time.Duration) {
	for _, e := range batch {
		if e.until.IsZero() {
			return callTime
		}
		longest = max(longest, time.Until(e.until))
	}
	return min(longest, callTime)
}

func (b *batcher[T]) call(batch []*entry[T]) {
	ctx, cancel := context.WithTimeout(b.parent, timeFor(batch))
	defer cancel()
	values := make([]T, 0, len(batch))
	for _, e := range batch {
		values = append(values, e.value)
	}
	b.send(ctx, values, func(i int, err error) { batch[i].end(err) })
	b.mu.Lock()
	defer b.mu.Unlock()
	b.calls--
	if b.calls == 0 && b.urgent {
		b.flushLocked()
	}
}

func (b *batcher[T]) counted() (calls, entries int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.made, b.sent
}

// close sends the pending entries. The batcher then rejects new entries.
func (b *batcher[T]) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	b.flushLocked()
}

// wait returns when all calls of a closed batcher have ended.
func (b *batcher[T]) wait() { b.running.Wait() }
