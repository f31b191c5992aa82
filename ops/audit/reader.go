package audit

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// A Reader queries the audit trail for the console and the CLI. It returns entries oldest first and is safe for
// concurrent use.
//
// One corrupt entry must not hide the others. HistoryByHash and Decisions return an [EventDropped] entry in its place,
// so that the caller can show the gap. Outcomes leaves it out.
type Reader interface {
	// HistoryByHash returns the entries for the operation whose key has the given [dedupe.Key.Hash].
	HistoryByHash(ctx context.Context, tenant, operation, hash string) ([]Entry, error)
	// Outcomes returns the most recent entries that satisfy [Entry.IsOutcome], going back no further than since. It
	// reads up to roughly limit entries and may return fewer; limit must be positive. If more is true, older entries
	// may have been omitted. A reader may stop listing an outcome after two days, but keeps it in the operation's
	// history.
	Outcomes(ctx context.Context, since time.Time, limit int) (entries []Entry, more bool, err error)
	// Decisions returns the entries that have an Operator and were recorded at or after the given time.
	Decisions(ctx context.Context, since time.Time) ([]Entry, error)
}

// History returns the audit entries for the operation with the given key.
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
