package audit

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// A Reader queries the audit trail for the console and the command line. It returns entries oldest first, and is safe
// for concurrent use.
//
// One corrupt entry must not hide the others. HistoryByHash and Decisions return an [EventDropped] entry in its place,
// so that an operator sees the gap. Outcomes leaves it out.
type Reader interface {
	// HistoryByHash returns the entries of one operation, whose key has this [dedupe.Key.Hash].
	HistoryByHash(ctx context.Context, tenant, operation, hash string) ([]Entry, error)
	// Outcomes returns the newest entries from since on for which [Entry.IsOutcome] holds. It reads about limit
	// entries at most, which must be positive, and may return fewer. If more is true, it may have left out older ones.
	// A reader may forget outcomes after two days, but keeps them in their histories.
	Outcomes(ctx context.Context, since time.Time, limit int) (entries []Entry, more bool, err error)
	// Decisions returns the entries that name an Operator, from since on.
	Decisions(ctx context.Context, since time.Time) ([]Entry, error)
}

// History returns the entries of one operation.
func History(ctx context.Context, r Reader, key dedupe.Key) ([]Entry, error) {
	return r.HistoryByHash(ctx, key.Tenant, key.Operation, key.Hash())
}

// Memory is a [Sink] and a [Reader] for tests and demos. It never deletes an entry. The zero value is ready to use.
type Memory struct {
	mu      sync.Mutex
	entries []Entry
}

// Append implements [Sink].
func (m *Memory) Append(_ context.Context, entries []Entry) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.entries = append(m.entries, entries...)
	return nil
}

// HistoryByHash implements [Reader].
func (m *Memory) HistoryByHash(_ context.Context, tenant, operation, hash string) ([]Entry, error) {
	other := func(e Entry) bool { return e.KeyHash != hash || e.Tenant != tenant || e.Operation != operation }
	return m.entriesExcept(other), nil
}

// Outcomes implements [Reader].
func (m *Memory) Outcomes(_ context.Context, since time.Time, limit int) (entries []Entry, more bool, err error) {
	all := m.entriesExcept(func(e Entry) bool { return !e.IsOutcome() || e.Time.Before(since) })
	return all[max(0, len(all)-limit):], len(all) > limit, nil
}

// Decisions implements [Reader].
func (m *Memory) Decisions(_ context.Context, since time.Time) ([]Entry, error) {
	return m.entriesExcept(func(e Entry) bool { return e.Operator == "" || e.Time.Before(since) }), nil
}

func (m *Memory) entriesExcept(skip func(Entry) bool) []Entry {
	m.mu.Lock()
	defer m.mu.Unlock()
	found := slices.DeleteFunc(slices.Clone(m.entries), skip)
	slices.SortStableFunc(found, func(a, b Entry) int { return a.Time.Compare(b.Time) })
	return found
}
