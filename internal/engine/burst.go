package engine

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/httpretryguard"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/stdext/detachedctx"
	"github.com/claimonce/claimonce/store"
)

// This file shares bursts of unknown outcomes between processes. Each process counts its own attempts, but any other
// may run the lookups, so a burst is copied to one record for each operation and reconcile group. Nothing reads or
// writes that record until an outcome is unknown.

const (
	burstStoreTimeout = 2 * time.Second
	// These intervals are in minutes, at a [rules.Pace].
	burstShareInterval = 1.0 / 6
	burstReadInterval  = 1.0 / 12
	burstSearchPause   = 1.0 / 3 // after a search that found no control
)

// AlertFailing is the token by which users' alerts find a log line about failing operations, so it must never change.
const AlertFailing = "ClaimonceOperationsFailing"

// A BurstTracker holds what this process knows about the bursts of one operation in one reconcile group. It is safe for
// concurrent use.
type BurstTracker struct {
	key store.Key // of the shared record

	syncing   contextMutex // allows one exchange with the store at a time
	searching contextMutex // allows one search for controls at a time, and guards missedAt
	missedAt  time.Time

	mu       sync.Mutex // guards the fields below it
	counter  rules.BurstCounter
	unshared bool
	sharedAt time.Time            // when an attempt last tried to share its news
	readAt   time.Time            // when the shared record was last read
	lastAt   map[string]time.Time // see Due

	progressAt time.Time
}

// burstTrackers finds a tracker without allocating, because every attempt needs one.
type burstTrackers struct {
	mu      sync.Mutex
	byGroup map[[2]string]*BurstTracker
}

// BurstTracker returns the tracker for an operation in a reconcile group.
func (eng *Engine) BurstTracker(operation, group string) *BurstTracker {
	all := eng.bursts
	all.mu.Lock()
	defer all.mu.Unlock()
	t := all.byGroup[[2]string{operation, group}]
	if t == nil {
		// The key looks like a checkpoint's, so the same permissions cover it and the tools leave it out.
		id := fmt.Sprintf("%s-burst-%.8x", CheckpointFingerprint, sha256.Sum256([]byte(group)))
		t = &BurstTracker{key: store.Key{Operation: operation, ID: id}, lastAt: map[string]time.Time{}}
		all.byGroup[[2]string{operation, group}] = t
	}
	return t
}

// Burst returns what this process knows, without reading the store.
func (t *BurstTracker) Burst() rules.Burst {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.counter.Burst
}

// Due reports whether it is time for the named report, which is repeated once a minute.
func (t *BurstTracker) Due(report string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.lastAt[report]) < time.Minute {
		return false
	}
	t.lastAt[report] = time.Now()
	return true
}

// NoteProgress notes that a reconciler has held or resolved rec, if it is one of the burst's records.
func (t *BurstTracker) NoteProgress(rec *store.Record, now time.Time, p rules.Pace) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.counter.Burst.Includes(rec, p) {
		t.progressAt = now
	}
}

// ProgressAt returns the time of the last progress with the burst's records, or the zero time.
func (t *BurstTracker) ProgressAt() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.progressAt
}

// Pace returns the unit of the waits after a burst.
func (eng *Engine) Pace() rules.Pace { return rules.PaceOf(eng.cfg.Lease, eng.cfg.Recovery.MaxLatency) }

// countAttempt counts a finished attempt toward a burst, and tells the other processes if it brings news.
func (op *Operation) countAttempt(ctx context.Context, r *RunResult) {
	eng, claimed := op.engine, op.claimedRecord
	if eng.cfg.Recovery.Lookups == nil || r.Err != nil || r.HandlerErr != nil && saysNothingOfProvider(r.HandlerErr) {
		return
	}
	t, p := eng.BurstTracker(op.key.Operation, claimed.Recovery.ReconcileGroup), eng.Pace()
	attempt := rules.Attempt{Claimed: claimed, Ended: &r.Record, Unavailable: r.Unavailable}
	if attempt.IsRetry() { // It may be a probe, in a burst that this process has not heard of.
		_, _ = eng.LoadBurst(ctx, t)
	}
	now := eng.Now().UTC().Truncate(time.Millisecond)

	t.mu.Lock()
	changed := t.counter.Count(attempt, now, p)
	t.unshared = t.unshared || changed
	// A probe's result can't wait, because no further attempt may come to share it.
	isUrgent := changed && attempt.IsRetry() && !r.Unavailable
	share := isUrgent || t.unshared && time.Since(t.sharedAt) >= p.Minutes(burstShareInterval)
	if share {
		t.sharedAt = time.Now()
	}
	t.mu.Unlock()

	if share {
		eng.UpdateBurst(ctx, t, func(b rules.Burst) (rules.Burst, bool) { return b, true })
	}
}

func saysNothingOfProvider(err error) bool {
	_, interrupted := errors.AsType[*interruptedError](err)
	return interrupted || isPanic(err)
}

// LoadBurst returns the burst, after reading the shared record unless it has just been read. If that fails, it returns
// what this process knows, along with the error.
func (eng *Engine) LoadBurst(ctx context.Context, t *BurstTracker) (rules.Burst, error) {
	ctx, cancel := detachedctx.WithTimeout(httpretryguard.WithoutGuard(ctx), burstStoreTimeout)
	defer cancel()
	if err := t.syncing.lock(ctx); err != nil {
		return t.Burst(), err
	}
	defer t.syncing.unlock()
	t.mu.Lock()
	isFresh, unshared := time.Since(t.readAt) < eng.Pace().Minutes(burstReadInterval), t.unshared
	t.mu.Unlock()
	if isFresh {
		return t.Burst(), nil
	}
	_, err := eng.syncBurst(ctx, t, func(b rules.Burst) (rules.Burst, bool) { return b, unshared })
	return t.Burst(), err
}

// A BurstEdit returns a changed copy of a burst, or false to leave it as it is. It may be called several times.
type BurstEdit func(rules.Burst) (rules.Burst, bool)

// UpdateBurst applies edit to the latest burst, and reports whether it did. If the store fails, only this process
// learns of the change.
func (eng *Engine) UpdateBurst(ctx context.Context, t *BurstTracker, edit BurstEdit) (applied bool) {
	ctx, cancel := detachedctx.WithTimeout(httpretryguard.WithoutGuard(ctx), burstStoreTimeout)
	defer cancel()
	if t.syncing.lock(ctx) != nil {
		return false
	}
	defer t.syncing.unlock()
	applied, _ = eng.syncBurst(ctx, t, edit)
	return applied
}

// syncBurst merges the shared record into what this process knows, and writes the result back if edit accepts it. The
// caller must hold t.syncing.
func (eng *Engine) syncBurst(ctx context.Context, t *BurstTracker, edit BurstEdit) (applied bool, err error) {
	for range maxWriteTries {
		if applied, err = eng.trySyncBurst(ctx, t, edit); !errors.Is(err, store.ErrConflict) {
			break
		}
	}
	if err != nil && t.Due("store") {
		eng.cfg.Logger.WarnContext(ctx, "bursts of unknown outcomes cannot be shared, so this process acts only on "+
			"those that it has seen itself; check its access to the key", "operation", t.key.Operation,
			"record_id", t.key.ID, "err", err)
	}
	return applied, err
}

func (eng *Engine) trySyncBurst(ctx context.Context, t *BurstTracker, edit BurstEdit) (applied bool, _ error) {
	stored, err := eng.LoadCheckpoint(ctx, t.key)
	p := eng.Pace()
	t.mu.Lock()
	if err == nil {
		t.counter.Learn(eng.decodeBurst(stored), p)
		t.readAt = time.Now()
	}
	next, applied := edit(t.counter.Burst)
	t.unshared = t.unshared && !applied
	t.mu.Unlock()
	if !applied {
		return false, err
	}

	body := JSONResult(next).Body
	if err == nil && (stored.Result == nil || !bytes.Equal(body, stored.Result.Body)) {
		rec, expect := eng.NextCheckpoint(stored, body)
		_, err = eng.store.CompareAndSwap(ctx, t.key, expect, rec)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unshared = t.unshared || err != nil
	if errors.Is(err, store.ErrConflict) {
		return false, err
	}
	t.counter.Learn(next, p)
	return true, err
}

// decodeBurst ignores a body that is unreadable, or that comes from a clock so fast that it would hold or release
// everything for hours. The next write replaces it.
func (eng *Engine) decodeBurst(stored store.Record) (b rules.Burst) {
	const maxClockError = 10 * time.Minute
	limit := eng.LaterNow().Add(maxClockError)
	if stored.Result == nil || json.Unmarshal(stored.Result.Body, &b) != nil ||
		b.FailedAt.After(limit) || b.Shown.After(limit) {
		return rules.Burst{}
	}
	return b
}

// SearchForControls calls finds for each control until it returns true, and records that the search has shown that
// one. Thousands of records may ask for the same controls at once, so it does nothing soon after a search that failed,
// or if another search has changed the burst since the caller judged it. It reports whether it missed all of them.
func (eng *Engine) SearchForControls(
	ctx context.Context, t *BurstTracker, judged rules.Burst, controls []rules.Control, finds func(rules.Control) bool,
) (missed bool) {
	if t.searching.lock(ctx) != nil {
		return false
	}
	defer t.searching.unlock()
	p := eng.Pace()
	if time.Since(t.missedAt) < p.Minutes(burstSearchPause) || t.Burst().HasShownMoreThan(judged) {
		return false
	}
	for _, c := range controls {
		if finds(c) {
			eng.UpdateBurst(ctx, t, func(b rules.Burst) (rules.Burst, bool) { return b.WithShown(c, p), true })
			return false
		}
	}
	t.missedAt = time.Now()
	return true
}
