package kafka_test

import (
	"context"
	"fmt"
	"sync"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// register is the plainest store: adapters know none.
type register struct {
	mu  sync.Mutex
	all map[string]store.Record
}

func newRegister() *register { return &register{all: map[string]store.Record{}} }

// Load implements [store.Store].
func (s *register) Load(_ context.Context, key dedupe.Key) (store.Record, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all[key.StoreID()].Clone(), nil
}

// Swap implements [store.Store].
func (s *register) Swap(
	_ context.Context, key dedupe.Key, expect store.Expect, next store.Record,
) (store.Record, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	stored := s.all[key.StoreID()]
	if !expect.Met(stored) {
		return stored.Clone(), fmt.Errorf("register: %w", store.ErrConflict)
	}
	s.all[key.StoreID()] = next.Clone()
	return next, nil
}
