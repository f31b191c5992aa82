package console

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

const (
	lookEvery   = 10 * time.Second
	reloadEvery = time.Minute
	backlogTime = 5 * time.Second // for the lists that can be very long; the rest of readTimeout is for the rows
	maxRows     = 100
	maxSamples  = 360 // an hour of looks
)

// A watcher shares one look at the attention list and the queues among all tabs. Requests drive it, so a console that
// nobody watches makes no calls.
//
// Invariants:
//   - A failed look keeps the rows of the last good one, and sets Err. A failure never looks like an empty list.
//   - Unknown outcomes come first, so no backlog can push one off the page.
type watcher struct {
	client  admin.Client
	sources map[string]operator.Queue
	scope   admin.Scope
	queues  []watchedQueue // those in the scope, by name

	outdated atomic.Bool // A person has changed something, so the next request looks at once.
	records  recent[row] // by store id

	mu   sync.Mutex
	last snapshot
}

type watchedQueue struct {
	name string
	// hideCounts keeps the counts from the people of one tenant or operation, because a broker counts all together.
	hideCounts bool
}

// A snapshot is the result of a look. It is never changed afterwards.
type snapshot struct {
	At        time.Time // of the last look that succeeded
	Err       error     // of the last look
	OthersErr error     // The last look could list the unknown outcomes, but not the rest of the attention list.
	UnsentErr error     // The last look could not read the relay's list.
	Queues    []queueState
	tried     time.Time
	waiting   []store.Record // keys and times only: unknown outcomes, other records, then unsent messages
	partial   bool           // A list was not read to its end.
	rows      []row          // the first maxRows of waiting
	samples   []sample
}

type row struct {
	store.Record
	Err    error
	loaded time.Time
}

func (r row) listed() bool { return r.MayNeedAttention() || r.AwaitsRelay() }

type queueState struct {
	operator.Depth
	Name string
	Err  error
}

type sample struct {
	at      time.Time
	waiting int
}

func (w *watcher) look(ctx context.Context) snapshot {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.outdated.Swap(false) && time.Since(w.last.tried) < lookEvery {
		return w.last
	}
	w.last.tried = time.Now()
	s := &w.last
	var calls sync.WaitGroup
	s.Queues = make([]queueState, len(w.queues))
	for i, q := range w.queues {
		calls.Go(func() { s.Queues[i] = w.count(ctx, q) })
	}
	unknown, err := w.client.Unknown(ctx, w.scope)
	s.Err = err
	s.OthersErr = nil
	s.UnsentErr = nil
	if err == nil {
		s.At = s.tried
		s.waiting = slices.Concat(unknown, w.listBacklog(ctx, s, unknown))
		s.rows = w.loadRows(ctx, s.waiting[:min(len(s.waiting), maxRows)])
		if s.OthersErr == nil && s.UnsentErr == nil { // Otherwise the count is too low, and looks like a recovery.
			s.samples = append(s.samples[max(0, len(s.samples)-maxSamples):], sample{s.At, len(s.waiting)})
		}
	}
	calls.Wait()
	return *s
}

// listBacklog returns the rest of the attention list and then the unsent messages. It notes in s what may be missing.
func (w *watcher) listBacklog(ctx context.Context, s *snapshot, unknown []store.Record) []store.Record {
	ctx, cancel := context.WithTimeout(ctx, backlogTime)
	defer cancel()
	listed := make(map[dedupe.Key]bool, len(unknown))
	for _, rec := range unknown {
		listed[rec.Key] = true
	}
	others, othersErr := w.client.Waiting(ctx, w.scope)
	unsent, more, unsentErr := w.client.Unsent(ctx, w.scope)
	s.OthersErr = othersErr
	s.UnsentErr = unsentErr
	s.partial = more || othersErr != nil || unsentErr != nil
	return append(slices.DeleteFunc(others, func(rec store.Record) bool { return listed[rec.Key] }), unsent...)
}

// count never hides a zero, which is true for every tenant.
func (w *watcher) count(ctx context.Context, q watchedQueue) queueState {
	depth, err := w.sources[q.name].Depth(ctx)
	for _, n := range []*int64{&depth.Waiting, &depth.InFlight, &depth.Dead} {
		if *n > 0 && q.hideCounts {
			*n = -1
		}
	}
	return queueState{depth, q.name, err}
}

func (w *watcher) loadRows(ctx context.Context, listed []store.Record) []row {
	const readers = 8
	rows := make([]row, len(listed))
	var calls sync.WaitGroup
	for reader := range readers {
		calls.Go(func() {
			for i := reader; i < len(rows); i += readers {
				rows[i] = w.loadRow(ctx, listed[i])
			}
		})
	}
	calls.Wait()
	// The list can lag behind the records.
	return slices.DeleteFunc(rows, func(r row) bool { return r.Err == nil && !r.listed() })
}

// loadRow reuses only a record that needs a person. An outdated "nothing to do" could send the person back to bed.
func (w *watcher) loadRow(ctx context.Context, listed store.Record) row {
	known, _ := w.records.get(listed.Key.StoreID())
	current := known.listed() && known.Attention.At.Equal(listed.Attention.At)
	if current && time.Since(known.loaded) < reloadEvery && w.client.Advise(known.Record).Cause.NeedsPerson() {
		return known
	}
	rec, err := w.client.Ledger.Load(ctx, listed.Key)
	if err != nil {
		return row{Record: listed, Err: err}
	}
	return w.remember(rec)
}

func (w *watcher) remember(rec store.Record) row {
	rec.Result = nil // Lists show no results, which can be large.
	r := row{Record: rec, loaded: time.Now()}
	w.records.put(rec.Key.StoreID(), r)
	return r
}
