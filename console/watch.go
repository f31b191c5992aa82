package console

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/operator"
)

const (
	lookEvery   = 10 * time.Second
	reloadEvery = time.Minute
	maxRows     = 100
	maxSamples  = 360 // an hour of looks
)

// A watcher shares one look at the attention list and the queues among all tabs. Requests drive it, so a console that
// nobody watches makes no calls.
type watcher struct {
	desk   *operator.Desk
	scope  operator.Scope
	queues []string // the operations whose queues are in the scope

	outdated atomic.Bool // A person has changed something, so the next request looks at once.
	records  recent[row] // by store id

	mu   sync.Mutex
	last snapshot
}

// A snapshot is the result of a look. It is never changed afterwards.
type snapshot struct {
	At        time.Time // of the last look that succeeded
	Err       error     // of the last look
	UnsentErr error     // The last look could read the attention list, but not the relay's.
	Queues    []queueState
	tried     time.Time
	waiting   []dedupe.Record // keys and times only: the attention list, then the relay's, each the oldest first
	partial   bool            // The relay's list was not read to its end.
	rows      []row           // the first maxRows of waiting
	samples   []sample
}

type row struct {
	dedupe.Record
	Err    error
	loaded time.Time
}

func (r row) listed() bool { return r.NeedsAttention != 0 || r.AwaitsRelay() }

type queueState struct {
	operator.Depth
	Operation string
	Err       error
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
	for i, operation := range w.queues {
		calls.Go(func() {
			depth, err := w.desk.Queues[operation].Depth(ctx)
			s.Queues[i] = queueState{depth, operation, err}
		})
	}
	waiting, err := w.desk.Waiting(ctx, w.scope)
	if s.Err, s.UnsentErr = err, nil; err == nil {
		unsent, more, err := w.desk.Unsent(ctx, w.scope)
		s.partial, s.UnsentErr = more || err != nil, err
		// Unsent messages come last, so that a backlog cannot push an unknown outcome off the page.
		waiting = append(waiting, unsent...)
		s.At, s.waiting, s.rows = w.last.tried, waiting, w.loadRows(ctx, waiting[:min(len(waiting), maxRows)])
		if err == nil { // Otherwise the count is too low, and the trend would show a recovery.
			s.samples = append(s.samples[max(0, len(s.samples)-maxSamples):], sample{s.At, len(waiting)})
		}
	}
	calls.Wait()
	return *s
}

func (w *watcher) loadRows(ctx context.Context, listed []dedupe.Record) []row {
	const lanes = 8
	rows := make([]row, len(listed))
	var calls sync.WaitGroup
	for lane := range lanes {
		calls.Go(func() {
			for i := lane; i < len(rows); i += lanes {
				rows[i] = w.loadRow(ctx, listed[i])
			}
		})
	}
	calls.Wait()
	// The list can lag behind the records.
	return slices.DeleteFunc(rows, func(r row) bool { return r.Err == nil && !r.listed() })
}

// loadRow reuses only a record that needs a person. An outdated "nothing to do" could send the person back to bed.
func (w *watcher) loadRow(ctx context.Context, listed dedupe.Record) row {
	known, _ := w.records.get(listed.Key.StoreID())
	current := known.listed() && known.AttentionAt.Equal(listed.AttentionAt)
	if current && time.Since(known.loaded) < reloadEvery && w.desk.Advise(known.Record).Cause.NeedsPerson() {
		return known
	}
	rec, err := w.desk.Ledger.Load(ctx, listed.Key)
	if err != nil {
		return row{Record: listed, Err: err}
	}
	return w.remember(rec)
}

func (w *watcher) remember(rec dedupe.Record) row {
	rec.Result = nil // Lists show no results, which can be large.
	r := row{Record: rec, loaded: time.Now()}
	w.records.put(rec.Key.StoreID(), r)
	return r
}
