package memory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/claimonce/claimonce/dedupe"
)

// Store holds records in memory. It is safe for concurrent use.
type Store struct {
	mu      sync.Mutex
	records map[dedupe.Key]*dedupe.Record
	sorted  []entry       // kept from page to page of a listing; nil after a record is added or deleted
	absent  dedupe.Record // stands for a missing record; never changed
}

// New makes an empty store.
func New() *Store { return &Store{records: map[dedupe.Key]*dedupe.Record{}} }

// Load implements [dedupe.Store].
func (s *Store) Load(ctx context.Context, key dedupe.Key) (dedupe.Record, error) {
	if err := ctx.Err(); err != nil {
		return dedupe.Record{}, fmt.Errorf("memory: load: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	stored := cmp.Or(s.records[key], &s.absent)
	if stored.Schema > dedupe.SchemaVersion {
		return dedupe.Record{}, fmt.Errorf("memory: load: %w", dedupe.ErrNewerSchema)
	}
	return stored.Clone(), nil
}

// Swap implements [dedupe.Store].
func (s *Store) Swap(
	ctx context.Context, key dedupe.Key, expect dedupe.Expect, next dedupe.Record,
) (current dedupe.Record, err error) {
	err = s.swap(ctx, key, expect, &next, &current)
	if err != nil {
		err = fmt.Errorf("memory: swap: %w", err)
	}
	return current, err
}

// swap takes pointers, because each copy of a record adds half a kilobyte to every worker's stack.
func (s *Store) swap(ctx context.Context, key dedupe.Key, expect dedupe.Expect, next, current *dedupe.Record) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if next.Key != key {
		return errors.New("the record has another key than the one to be written")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	stored := cmp.Or(s.records[key], &s.absent)
	switch {
	case stored.Schema > dedupe.SchemaVersion: // Even if it has expired: its release may define that differently.
		return dedupe.ErrNewerSchema
	case !expect.Met(*stored):
		dedupe.CopyRecord(current, stored)
		return dedupe.ErrConflict
	case stored == &s.absent:
		stored = new(dedupe.Record)
		s.records[key], s.sorted = stored, nil
	}
	dedupe.CopyRecord(stored, next)
	*current = *next
	return nil
}

// All returns a snapshot of all records, including expired ones, sorted by id.
func (s *Store) All() iter.Seq[dedupe.Record] {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]dedupe.Record, 0, len(s.records))
	for _, e := range s.after("") {
		all = append(all, e.rec.Clone())
	}
	return slices.Values(all)
}

// Delete removes a record, as the TTL of a database does.
func (s *Store) Delete(key dedupe.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.records, key)
	s.sorted = nil
}
