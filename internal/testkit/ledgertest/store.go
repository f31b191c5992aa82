package ledgertest

import (
	"context"
	"errors"
	"sync"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// Register is the smallest possible store: a map with compare-and-swap.
type Register struct {
	mu      sync.Mutex
	records map[string]store.Record
	swaps   int
	loads   int
}

// Load implements [store.Store].
func (r *Register) Load(_ context.Context, key dedupe.Key) (store.Record, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.loads++
	return r.records[key.StoreID()].Clone(), nil
}

// Swap implements [store.Store].
func (r *Register) Swap(
	_ context.Context, key dedupe.Key, expect store.Expect, next store.Record,
) (store.Record, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.swaps++
	stored := r.records[key.StoreID()]
	if !expect.Met(stored) {
		return stored.Clone(), store.ErrConflict
	}
	r.records[key.StoreID()] = next.Clone()
	return next.Clone(), nil
}

// Get returns a record without counting a call.
func (r *Register) Get(key dedupe.Key) store.Record {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.records[key.StoreID()].Clone()
}

// Put stores a record without counting a call.
func (r *Register) Put(rec store.Record) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.records[rec.Key.StoreID()] = rec.Clone()
}

// Calls returns the numbers of calls, and resets them.
func (r *Register) Calls() (loads, swaps int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	loads, swaps = r.loads, r.swaps
	r.loads, r.swaps = 0, 0
	return loads, swaps
}

// NewRegister returns an empty store.
func NewRegister() *Register { return &Register{records: map[string]store.Record{}} }

// ErrStore is the error of a call that may or may not have landed.
var ErrStore = errors.New("connection reset")
