package outage

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/httpretryguard"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/std/ctxmutex"
	"github.com/claimonce/claimonce/internal/std/detachedctx"
	"github.com/claimonce/claimonce/store"
)

// This file shares bursts of unknown outcomes between processes. Each process counts its own attempts, but any other
// may run the lookups, so a burst is copied to one record for each operation and reconcile group. Nothing reads or
// writes that record until an outcome is unknown.

const (
	burstStoreTimeout = 2 * time.Second
	maxConflicts      = 3
	// These intervals are in minutes, at a [rules.Pace].
	burstShareInterval = 1.0 / 6
	burstReadInterval  = 1.0 / 12
	burstSearchPause   = 1.0 / 3 // after a search that found no control
)

// A Host is the engine through which a [Watch] reads the time and the shared record. Keep it free of any method that
// changes an operation's record.
type Host interface {
	Now() time.Time
	LaterNow() time.Time
	Pace() rules.Pace
	LoadCheckpoint(ctx context.Context, key store.Key) (store.Record, error)
	SaveCheckpoint(ctx context.Context, last store.Record, state []byte) error
}

// A Watch follows the outages of one operation in one reconcile group. It is safe for concurrent use.
type Watch struct {
	*knowledge

	host Host
	log  *slog.Logger
}

// knowledge is what a process knows about one operation in one reconcile group. The process's engines share it.
type knowledge struct {
	key store.Key // of the shared record

	syncing   ctxmutex.Mutex       // allows one exchange with the store at a time
	searching ctxmutex.Mutex       // allows one search for controls or samples at a time, and guards these two maps
	missedAt  map[string]time.Time // by step
	searches  map[rules.Payment]*searchResult

	mu       sync.Mutex // guards the fields below it
	counters BurstCounters
	unshared bool
	sharedAt time.Time               // when an attempt last tried to share its news
	readAt   time.Time               // when the shared record was last read
	lastAt   map[string]time.Time    // see Due
	samples  map[string]*stepSamples // by step

	progressAt time.Time
}

// Watches holds the watches of one client.
type Watches struct {
	idPrefix string
	log      *slog.Logger

	mu      sync.Mutex
	byGroup map[[2]string]*knowledge
}

// NewWatches returns watches whose shared records have ids that begin with idPrefix.
func NewWatches(idPrefix string, log *slog.Logger) *Watches {
	return &Watches{idPrefix: idPrefix, log: log, byGroup: map[[2]string]*knowledge{}}
}

// Of returns the watch for an operation in a reconcile group. It allocates only once, because every attempt needs one.
func (all *Watches) Of(host Host, operation, group string) Watch {
	all.mu.Lock()
	defer all.mu.Unlock()
	k := all.byGroup[[2]string{operation, group}]
	if k == nil {
		id := fmt.Sprintf("%s-burst-%.8x", all.idPrefix, sha256.Sum256([]byte(group)))
		k = &knowledge{
			key: store.Key{Operation: operation, ID: id}, counters: BurstCounters{},
			missedAt: map[string]time.Time{}, lastAt: map[string]time.Time{}, samples: map[string]*stepSamples{},
			searches: map[rules.Payment]*searchResult{},
		}
		all.byGroup[[2]string{operation, group}] = k
	}
	return Watch{k, host, all.log}
}

// IsSuspected reports whether any step has an open burst, as far as this process knows.
func (w Watch) IsSuspected() bool { return w.bursts().AnyOpen() }

// bursts returns what this process knows, without reading the store.
func (w Watch) bursts() Bursts {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.counters.Bursts()
}

// Due reports whether it is time for the named report, which is repeated once a minute.
func (w Watch) Due(report string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.lastAt[report]) < time.Minute {
		return false
	}
	w.lastAt[report] = time.Now()
	return true
}

// NoteProgress notes that a reconciler has held or resolved rec, if it is one of a burst's records.
func (w Watch) NoteProgress(rec *store.Record) {
	now, p := w.host.Now(), w.host.Pace()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.counters {
		if c.Burst.Includes(rec, p) {
			w.progressAt = now
		}
	}
}

// ProgressAt returns the time of the last progress with the burst's records, or the zero time.
func (w Watch) ProgressAt() time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.progressAt
}

// Count counts a finished attempt toward a burst, and tells the other processes if it brings news.
func (w Watch) Count(ctx context.Context, attempt Attempt) {
	p := w.host.Pace()
	if attempt.IsRetry() { // It may be a probe, in a burst that this process has not heard of.
		w.load(ctx)
	}
	now := w.host.Now().UTC().Truncate(time.Millisecond)

	w.mu.Lock()
	changed := w.counters.Count(attempt, now, p)
	w.unshared = w.unshared || changed
	// A probe's result can't wait, because no further attempt may come to share it.
	isUrgent := changed && attempt.IsRetry() && !attempt.Unavailable
	share := isUrgent || w.unshared && time.Since(w.sharedAt) >= p.Minutes(burstShareInterval)
	if share {
		w.sharedAt = time.Now()
	}
	w.mu.Unlock()

	if share {
		w.exchangeBursts(ctx, func(Bursts) bool { return true })
	}
}

// load returns the bursts, after reading the shared record unless it has just been read. If that fails, it returns what
// this process knows.
func (w Watch) load(ctx context.Context) Bursts {
	w.exchangeBursts(ctx, nil)
	return w.bursts()
}

// update applies edit to the latest burst of a step, and reports whether edit accepted it. edit may be called
// several times. If the store fails, only this process learns of the change.
func (w Watch) update(ctx context.Context, step string, edit func(Burst) (Burst, bool)) (applied bool) {
	return w.exchangeBursts(ctx, func(all Bursts) (ok bool) {
		all[step], ok = edit(all[step])
		return ok
	})
}

// exchangeBursts merges the shared record into what this process knows, and writes the result back if edit returns
// true. Without an edit, it writes only if there is news, and does nothing if the record has just been read.
func (w Watch) exchangeBursts(ctx context.Context, edit func(Bursts) bool) (applied bool) {
	ctx, cancel := detachedctx.WithTimeout(httpretryguard.WithoutGuard(ctx), burstStoreTimeout)
	defer cancel()
	if w.syncing.Lock(ctx) != nil {
		return false
	}
	defer w.syncing.Unlock()
	if edit == nil {
		w.mu.Lock()
		isFresh, unshared := time.Since(w.readAt) < w.host.Pace().Minutes(burstReadInterval), w.unshared
		w.mu.Unlock()
		if isFresh {
			return false
		}
		edit = func(Bursts) bool { return unshared }
	}
	var err error
	for range maxConflicts {
		if applied, err = w.tryExchangeBursts(ctx, edit); !errors.Is(err, store.ErrConflict) {
			break
		}
	}
	if err != nil && w.Due("store") {
		w.log.WarnContext(ctx, "bursts of unknown outcomes cannot be shared, so this process acts only on "+
			"those that it has seen itself; check its access to the key", "operation", w.key.Operation,
			"record_id", w.key.ID, "err", err)
	}
	return applied
}

func (w Watch) tryExchangeBursts(ctx context.Context, edit func(Bursts) bool) (applied bool, _ error) {
	stored, err := w.host.LoadCheckpoint(ctx, w.key)
	w.mu.Lock()
	if err == nil {
		w.learnLocked(decodeBursts(stored))
		w.readAt = time.Now()
	}
	next := w.counters.Bursts()
	applied = edit(next)
	w.unshared = w.unshared && !applied
	w.mu.Unlock()
	if !applied {
		return false, err
	}

	body, _ := json.Marshal(next) //nolint:errchkjson // It holds only times and strings.
	if err == nil && (stored.Result == nil || !bytes.Equal(body, stored.Result.Body)) {
		err = w.host.SaveCheckpoint(ctx, stored, body)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unshared = w.unshared || err != nil
	if errors.Is(err, store.ErrConflict) {
		return false, err
	}
	w.learnLocked(next)
	return true, err
}

// learnLocked ignores a burst from a clock so fast that it would hold or release everything for hours.
func (w Watch) learnLocked(all Bursts) {
	const maxClockError = 10 * time.Minute
	limit := w.host.LaterNow().Add(maxClockError)
	for step, b := range all {
		if b.FailedAt.Before(limit) && b.Shown.Before(limit) {
			w.counters.Of(step).Learn(b, w.host.Pace())
		}
	}
}

// decodeBursts ignores a body that is unreadable. The next write replaces it.
func decodeBursts(stored store.Record) (all Bursts) {
	if stored.Result == nil || json.Unmarshal(stored.Result.Body, &all) != nil {
		return nil
	}
	return all
}
