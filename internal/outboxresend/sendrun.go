package outboxresend

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/stdext/optionaltime"
	"github.com/claimonce/claimonce/internal/stdext/safecall"
	"github.com/claimonce/claimonce/store"
)

// This file implements a single pass over the keys of records with unsent outbox messages. It has two goals. First,
// several processes (relays) may work on the same backlog without a lock, and they should send as few duplicates as
// possible. Second, an unresponsive destination (a queue or topic whose sends time out) must not hold up healthy ones.

const (
	maxParallelKeys = 8
	writeTimeout    = 10 * time.Second // extra time after a key's timeout to record which messages were sent
)

// A keySelectionStrategy determines how a pass picks its next key. A pass can switch to a later strategy in the list
// below, but never back to an earlier one.
type keySelectionStrategy int

const (
	// oldestFirst is the initial strategy.
	oldestFirst keySelectionStrategy = iota
	// randomOrder is used once another process is found to have sent a key's messages. Relays don't take leases, so if
	// they all used the same order, they would catch up with each other and send the same messages.
	randomOrder
	// leastRecentlyTriedFirst is used once a pass has had a failure and has been running for keyTimeout. From then on,
	// the pass also skips stalled destinations. Otherwise old keys with an unresponsive destination would starve all
	// the others.
	leastRecentlyTriedFirst
)

// An outboxSendRound is the state of one pass, which tries each key once.
type outboxSendRound struct {
	*Resender

	startedAt     time.Time
	keyTimeout    time.Duration
	sendDeadline  time.Time // the context's deadline minus time to record the last sends; zero if there is none
	shortDeadline bool      // the deadline is too close to start with oldestFirst

	mu              sync.Mutex
	otherSenderSeen bool // another process has already sent the messages of one of the keys
	// failedSendTime is the time spent on failed sends to each destination since its last successful send.
	failedSendTime map[string]time.Duration
	failedKeys     int
	firstErr       error
}

var (
	errDestinationStalled = errors.New("destination skipped because its failed sends took too long in this pass")
	errGoexit             = errors.New("the store called runtime.Goexit")
)

// newSendRound prepares a pass over the given number of keys, adjusting its timeouts to fit ctx's deadline.
func (r *Resender) newSendRound(ctx context.Context, keys int) *outboxSendRound {
	p := &outboxSendRound{
		Resender: r, startedAt: time.Now(), keyTimeout: r.maxKeyTimeout, failedSendTime: map[string]time.Duration{},
	}
	deadline, ok := ctx.Deadline()
	if !ok {
		return p
	}
	const writeShare = 10
	p.sendDeadline = deadline.Add(-min(writeTimeout, time.Until(deadline)/writeShare))
	// An unresponsive destination usually costs two timeouts: one before the pass switches to leastRecentlyTriedFirst,
	// and another to detect the stall. If there is not enough time for three, start with that strategy and reserve half
	// of the time for healthy keys.
	left := time.Until(p.sendDeadline)
	p.shortDeadline = keys > maxParallelKeys && left < 3*r.maxKeyTimeout
	if p.shortDeadline {
		p.keyTimeout = min(r.maxKeyTimeout, left/2)
	}
	return p
}

// SendAll makes one attempt to send each key's messages, stopping early if ctx is done. A failure for one key does not
// prevent the others from being sent.
func (r *Resender) SendAll(ctx context.Context, waiting UnsentSinceByKey) (err error) {
	keys := waiting.oldestFirst()
	p := r.newSendRound(ctx, len(keys))
	var workers sync.WaitGroup
	slots := make(chan struct{}, maxParallelKeys)
	current := oldestFirst
	for i := range keys {
		slots <- struct{}{}
		if err = p.stopReason(ctx); err != nil {
			break
		}
		if next := p.currentOrder(); next > current {
			current = next
			p.reorderKeys(keys[i:], current)
		}
		skips := current == leastRecentlyTriedFirst
		workers.Go(func() {
			defer func() { <-slots }()
			p.sendMessagesOfKey(ctx, keys[i], skips)
		})
	}
	workers.Wait()
	if p.firstErr != nil {
		return fmt.Errorf("outbox: sending failed for %d key(s); first error: %w", p.failedKeys, p.firstErr)
	}
	return err
}

// stopReason returns an error if the pass is out of time or canceled and must not start another key.
func (run *outboxSendRound) stopReason(ctx context.Context) error {
	if !run.sendDeadline.IsZero() && !time.Now().Before(run.sendDeadline) {
		return context.DeadlineExceeded
	}
	return ctx.Err()
}

func (run *outboxSendRound) currentOrder() keySelectionStrategy {
	run.mu.Lock()
	defer run.mu.Unlock()
	switch {
	case run.shortDeadline, run.failedKeys > 0 && time.Since(run.startedAt) >= run.keyTimeout:
		return leastRecentlyTriedFirst
	case run.otherSenderSeen:
		return randomOrder
	}
	return oldestFirst
}

func (run *outboxSendRound) reorderKeys(keys []store.Key, o keySelectionStrategy) {
	if o == leastRecentlyTriedFirst {
		run.attempts.sortLeastTriedFirst(keys)
	} else {
		shuffle(keys)
	}
}

func (run *outboxSendRound) recordKeyResult(overtaken bool, err error) {
	run.mu.Lock()
	defer run.mu.Unlock()
	run.otherSenderSeen = run.otherSenderSeen || overtaken
	if err == nil {
		return
	}
	run.failedKeys++
	if run.firstErr == nil {
		run.firstErr = err
	}
}

// sendMessagesOfKey sends one key's messages. If skips is set, it skips messages whose destination has stalled.
func (run *outboxSendRound) sendMessagesOfKey(ctx context.Context, key store.Key, skips bool) {
	res, overtaken := KeySendResult{Key: key, Err: errGoexit}, false
	defer func() {
		run.recordKeyResult(overtaken, res.Err)
		if run.onResult != nil && !errors.Is(res.Err, errDestinationStalled) {
			run.onResult(ctx, res)
		}
	}()
	defer safecall.Recover(&res.Err, "the store")
	deadline := optionaltime.Earliest(time.Now().Add(run.keyTimeout), run.sendDeadline)
	timed, cancel := context.WithDeadline(ctx, deadline.Add(writeTimeout))
	defer cancel()
	rec, err := run.engine.Load(timed, key)
	if err == nil {
		res.Record = rec
		overtaken, err = run.engine.RelayOutbox(timed, rec, run.sendInterceptor(key, deadline, skips))
	}
	res.Err = err
}

// sendInterceptor returns a function that wraps each send for key. The function skips messages that were already sent
// and, if skips is set, messages whose destination has stalled.
func (run *outboxSendRound) sendInterceptor(
	key store.Key, deadline time.Time, skips bool,
) engine.OutboxSendInterceptor {
	return func(ctx context.Context, o store.OutboxMessage, send func(context.Context) error) error {
		if skips && run.hasStalled(o.To) {
			return errDestinationStalled // Not counted as an attempt, so the key keeps its priority in the next pass.
		}
		accepted := run.attempts.recordAttempt(key)
		if _, done := accepted.Load(o.ID); done {
			return nil
		}
		ctx, cancel := context.WithDeadline(ctx, deadline)
		defer cancel()
		began := time.Now()
		err := send(ctx)
		if err == nil {
			accepted.Store(o.ID, true)
		}
		// Count failures only under leastRecentlyTriedFirst. Otherwise a few old keys that always time out would get
		// their destination skipped in every pass, before its other keys had a turn.
		if skips {
			run.recordDestinationResult(o.To, time.Since(began), err)
		}
		return err
	}
}

func (run *outboxSendRound) hasStalled(destination string) bool {
	run.mu.Lock()
	defer run.mu.Unlock()
	return run.failedSendTime[destination] >= run.keyTimeout*2/3 // One timeout is enough, even after a slow Load.
}

// recordDestinationResult adds a failed send's duration to the destination's total, or resets the total on success.
func (run *outboxSendRound) recordDestinationResult(destination string, took time.Duration, err error) {
	run.mu.Lock()
	defer run.mu.Unlock()
	if err == nil {
		delete(run.failedSendTime, destination)
	} else {
		run.failedSendTime[destination] += took
	}
}

// sendAttemptTracker tracks send attempts for keys that still have unsent messages. It is kept only in memory, because
// losing it merely causes a few duplicate sends.
type sendAttemptTracker struct {
	mu   sync.Mutex
	last map[store.Key]*sendAttempt
}

type sendAttempt struct {
	attemptedAt time.Time
	// sentIDs holds the IDs of the messages that the Sender has accepted. The record tracks this too, but it cannot be
	// updated while the store is unavailable for writes.
	sentIDs sync.Map
}

func (t *sendAttemptTracker) forgetKeysExcept(waiting UnsentSinceByKey) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.last, func(key store.Key, _ *sendAttempt) bool { return !waiting.Has(key) })
}

// sortLeastTriedFirst sorts keys so that the least recently attempted come first. Ties are broken randomly, so that
// successive short-lived processes don't all get stuck on the same keys.
func (t *sendAttemptTracker) sortLeastTriedFirst(keys []store.Key) {
	t.mu.Lock()
	defer t.mu.Unlock()
	triedAt := func(key store.Key) time.Time {
		if last := t.last[key]; last != nil {
			return last.attemptedAt
		}
		return time.Time{}
	}
	shuffle(keys)
	slices.SortFunc(keys, func(a, b store.Key) int { return triedAt(a).Compare(triedAt(b)) })
}

func shuffle(keys []store.Key) {
	rand.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] }) //nolint:gosec // not for security
}

// recordAttempt records a send attempt for key and returns the IDs of the key's messages that were already accepted.
func (t *sendAttemptTracker) recordAttempt(key store.Key) (accepted *sync.Map) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.last[key] == nil {
		t.last[key] = &sendAttempt{}
	}
	t.last[key].attemptedAt = time.Now()
	return &t.last[key].sentIDs
}
