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

// This file makes one pass over the records that still hold unsent outbox messages, identified by their keys. It has
// two problems to solve. Several processes (relays) may work on the same backlog without a lock, and should send few
// duplicates. And a silent destination, a queue or topic whose sends time out, must not hold up the healthy ones.

const (
	maxParallelKeys = 8
	writeTimeout    = 10 * time.Second // on top of a key's timeout, to record which of its messages were sent
)

// A keySelectionStrategy says how a pass picks its next key. A pass only ever moves on to a later order.
type keySelectionStrategy int

const (
	// oldestFirst is the order at the start.
	oldestFirst keySelectionStrategy = iota
	// randomOrder follows once somebody else has sent one of the keys. Relays take no lease. In one common order, they
	// would catch up with each other, and then all send the same keys.
	randomOrder
	// leastRecentlyTriedFirst follows once a pass with failures has lasted one timeout. From then on, the pass also
	// skips the destinations that waste its time. Otherwise old keys with a silent destination would starve all others.
	leastRecentlyTriedFirst
)

// An outboxSendRound is the state of one pass, which tries each key once.
type outboxSendRound struct {
	*Resender

	startedAt     time.Time
	keyTimeout    time.Duration
	sendDeadline  time.Time // leaves time to record the last sends before the deadline; zero without a deadline
	shortDeadline bool      // the deadline leaves no time to begin with the oldest keys

	mu              sync.Mutex
	otherSenderSeen bool // somebody else has sent one of the keys
	// the time spent in each destination's failed sends, since its last success
	failedSendTime map[string]time.Duration
	failedKeys     int // how many keys have failed
	firstErr       error
}

var (
	errDestinationStalled = errors.New("the destination fails too slowly for another try in this pass")
	errGoexit             = errors.New("the store ended its goroutine")
)

// newSendRound fits a pass over so many keys into the time that ctx has left.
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
	// A silent destination usually costs two timeouts: one before the pass turns to leastRecentlyTriedFirst, and one to
	// find that it has stalled. With less than three left, begin in that order,
	// and keep half of the time for healthy keys.
	left := time.Until(p.sendDeadline)
	p.shortDeadline = keys > maxParallelKeys && left < 3*r.maxKeyTimeout
	if p.shortDeadline {
		p.keyTimeout = min(r.maxKeyTimeout, left/2)
	}
	return p
}

// SendAll tries each key once, until ctx ends. A failing key does not stop the others.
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
		return fmt.Errorf("outbox: failed keys: %d; the first: %w", p.failedKeys, p.firstErr)
	}
	return err
}

// stopReason returns why the pass may begin no further key.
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

// recordKeyResult records how the attempt at a key has ended.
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

// sendMessagesOfKey sends the messages of one key. If skips is set, it leaves out those whose destination has stalled.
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

// sendInterceptor returns the function that wraps each send of a key.
// It leaves out what is sent already or would stall.
func (run *outboxSendRound) sendInterceptor(
	key store.Key, deadline time.Time, skips bool,
) engine.OutboxSendInterceptor {
	return func(ctx context.Context, o store.OutboxMessage, send func(context.Context) error) error {
		if skips && run.hasStalled(o.To) {
			return errDestinationStalled // This is no try, so the key keeps its place in the next pass.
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
	return run.failedSendTime[destination] >= run.keyTimeout*2/3 // A single timeout is enough, even after a slow load.
}

// recordDestinationResult records how a send to the destination has ended.
func (run *outboxSendRound) recordDestinationResult(destination string, took time.Duration, err error) {
	run.mu.Lock()
	defer run.mu.Unlock()
	if err == nil {
		delete(run.failedSendTime, destination)
	} else {
		run.failedSendTime[destination] += took
	}
}

// sendAttemptTracker tracks the keys that still wait. It is not stored: losing it costs only a few more copies.
type sendAttemptTracker struct {
	mu   sync.Mutex
	last map[store.Key]*sendAttempt
}

type sendAttempt struct {
	attemptedAt time.Time
	// sentIDs holds the ids of the messages that the Sender has accepted. The record holds them too, but not while
	// the store is unavailable for writes.
	sentIDs sync.Map
}

func (t *sendAttemptTracker) forgetKeysExcept(waiting UnsentSinceByKey) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.last, func(key store.Key, _ *sendAttempt) bool { return !waiting.Has(key) })
}

// sortLeastTriedFirst sorts the keys by their last try. Ties are random, so that a short-lived process does not get
// stuck on the same keys as the one before.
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
	rand.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] }) //nolint:gosec // no secret
}

// recordAttempt records an attempt at the key, and returns the ids of its accepted messages.
func (t *sendAttemptTracker) recordAttempt(key store.Key) (accepted *sync.Map) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.last[key] == nil {
		t.last[key] = &sendAttempt{}
	}
	t.last[key].attemptedAt = time.Now()
	return &t.last[key].sentIDs
}
