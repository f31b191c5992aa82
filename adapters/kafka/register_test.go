package kafka_test

import (
	"context"
	"fmt"
	"sync"

	"github.com/claimonce/claimonce/dedupe"
)

// register is the plainest store: adapters know none.
type register struct {
	mu  sync.Mutex
	all map[string]dedupe.Record
}

func newRegister() *register { return &register{all: map[string]dedupe.Record{}} }

// Load implements [dedupe.Store].
func (s *register) Load(_ context.Context, key dedupe.Key) (dedupe.Record, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all[key.StoreID()].Clone(), nil
}

// Swap implements [dedupe.Store].
func (s *register) Swap(
	_ context.Context, key dedupe.Key, expect dedupe.Expect, next dedupe.Record,
) (dedupe.Record, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	stored := s.all[key.StoreID()]
	if !expect.Met(stored) {
		return stored.Clone(), fmt.Errorf("register: %w", dedupe.ErrConflict)
	}
	s.all[key.StoreID()] = next.Clone()
	return next, nil
}
