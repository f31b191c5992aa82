package workertest

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// A Store is an in-memory store. Use [Store.SetHooks] to fail a call before it takes effect or to simulate a lost
// response.
type Store struct {
	journal *CallOrderLog
	// checkpoints holds the records in which the reconciler saves its progress. Calls for these records bypass the
	// hooks and counters because they are unrelated to any message.
	checkpoints *memstore.Store

	HookMu     sync.Mutex // held while a hook runs
	Mu         sync.Mutex
	recs       map[string]store.Record
	calls      map[string]int // number of calls per operation ID
	total      int
	beforeHook func(call, id string, next store.Record) error
	afterHook  func(call, id string, next store.Record) error
	Latency    time.Duration
	CheckErr   error
}

// NewStore returns an empty store.
func NewStore() *Store {
	return &Store{
		journal: &CallOrderLog{}, checkpoints: memstore.New(), recs: map[string]store.Record{}, calls: map[string]int{},
	}
}

// Describe implements [store.Store].
func (s *Store) Describe() store.Capabilities {
	return store.Capabilities{List: s.List, Check: s.Check}
}

// Check returns CheckErr.
func (s *Store) Check(context.Context) error { return s.CheckErr }

// List implements the List function of [store.Capabilities]. It always returns an empty page, so a reconciler sees only
// the operations that its consumer reports to it.
func (*Store) List(context.Context, store.Query) (store.Page, error) { return store.Page{}, nil }

// FailAllCalls makes every call fail with err. Pass nil to restore normal behavior.
func (s *Store) FailAllCalls(err error) {
	s.SetHooks(func(string, string, store.Record) error { return err }, nil)
}

// SetHooks installs hooks that run before each call and after each write. If a hook returns an error, the call fails
// with that error.
func (s *Store) SetHooks(before, after func(call, id string, next store.Record) error) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.beforeHook = before
	s.afterHook = after
}

// Load implements [store.Store].
func (s *Store) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	if strings.HasPrefix(key.ID, engine.CheckpointFingerprint) {
		return s.checkpoints.Load(ctx, key)
	}
	if err := s.beginCall(ctx, "load", key, store.Record{}); err != nil {
		return store.Record{}, err
	}
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.recs[key.StoreID()].Clone(), nil
}

// CompareAndSwap implements [store.Store].
func (s *Store) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if engine.IsReconcilerCheckpoint(next) {
		return s.checkpoints.CompareAndSwap(ctx, key, expect, next)
	}
	call := "swap " + next.State.String()
	if err := s.beginCall(ctx, call, key, next); err != nil {
		return store.Record{}, err
	}
	s.Mu.Lock()
	stored, after := s.recs[key.StoreID()], s.afterHook
	ok := expect.MetBy(stored)
	if ok {
		s.recs[key.StoreID()] = next.Clone()
		s.journal.Add("store %s %s", next.State, key.ID)
	}
	s.Mu.Unlock()
	if after != nil {
		s.HookMu.Lock()
		err := after(call, key.ID, next)
		s.HookMu.Unlock()
		if err != nil {
			return store.Record{}, err
		}
	}
	if !ok {
		return stored.Clone(), store.ErrConflict
	}
	return next, nil
}

func (s *Store) beginCall(ctx context.Context, call string, key dedupe.Key, next store.Record) error {
	s.Mu.Lock()
	s.calls[key.ID]++
	s.total++
	before, takes := s.beforeHook, s.Latency
	s.Mu.Unlock()
	if takes > 0 {
		select {
		case <-time.After(takes):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if before != nil {
		s.HookMu.Lock()
		err := before(call, key.ID, next)
		s.HookMu.Unlock()
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// Put stores a record without affecting the call counts.
func (s *Store) Put(rec store.Record) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.recs[rec.Key.StoreID()] = rec
}

// PeekRecord returns a record without affecting the call counts.
func (s *Store) PeekRecord(key dedupe.Key) store.Record {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.recs[key.StoreID()].Clone()
}

// CallCountFor returns the number of store calls made for the given operation ID.
func (s *Store) CallCountFor(id string) int {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.calls[id]
}

// TotalCalls returns the total number of store calls.
func (s *Store) TotalCalls() int {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.total
}
