package memory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/claimonce/claimonce/store"
)

// Store holds records in memory. It is safe for concurrent use.
type Store struct {
	mu      sync.Mutex
	records map[store.Key]*store.Record
	sorted  []entry      // kept from page to page of a listing; nil after a record is added or deleted
	absent  store.Record // stands for a missing record; never changed
}

// New makes an empty store.
func New() *Store { return &Store{records: map[store.Key]*store.Record{}} }

// Load implements [store.Store].
func (s *Store) Load(ctx context.Context, key store.Key) (store.Record, error) {
	if err := ctx.Err(); err != nil {
		return store.Record{}, fmt.Errorf("memory: load: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	stored := cmp.Or(s.records[key], &s.absent)
	if stored.Schema > store.SchemaVersion {
		return store.Record{}, fmt.Errorf("memory: load: %w", store.ErrNewerSchema)
	}
	return stored.Clone(), nil
}

// Swap implements [store.Store].
func (s *Store) Swap(
	ctx context.Context, key store.Key, expect store.Expect, next store.Record,
) (current store.Record, err error) {
	err = s.swap(ctx, key, expect, &next, &current)
	if err != nil {
		err = fmt.Errorf("memory: swap: %w", err)
	}
	return current, err
}

// swap takes pointers, because each copy of a record adds half a kilobyte to every worker's stack.
func (s *Store) swap(ctx context.Context, key store.Key, expect store.Expect, next, current *store.Record) error {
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
	case stored.Schema > store.SchemaVersion: // Even if it has expired: its release may define that differently.
		return store.ErrNewerSchema
	case !expect.Met(*stored):
		store.CopyRecord(current, stored)
		return store.ErrConflict
	case stored == &s.absent:
		stored = new(store.Record)
		s.records[key], s.sorted = stored, nil
	}
	store.CopyRecord(stored, next)
	*current = *next
	return nil
}

// All returns a snapshot of all records, including expired ones, sorted by id.
func (s *Store) All() iter.Seq[store.Record] {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]store.Record, 0, len(s.records))
	for _, e := range s.after("") {
		all = append(all, e.rec.Clone())
	}
	return slices.Values(all)
}

// Delete removes a record, as the TTL of a database does.
func (s *Store) Delete(key store.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.records, key)
	s.sorted = nil
}
