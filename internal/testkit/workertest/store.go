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

// A Store keeps records in memory. [Store.SetHooks] makes a call fail before its effect, or loses its response.
type Store struct {
	journal *CallOrderLog
	// checkpoints has the records in which the reconciler saves its progress. Their calls run no hooks and are not
	// counted, because no message causes them.
	checkpoints *memstore.Store

	HookMu     sync.Mutex // held while a hook runs
	Mu         sync.Mutex
	recs       map[string]store.Record
	calls      map[string]int // of a key's id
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

// List serves [store.Capabilities]. It finds nothing, so a reconciler knows only what its consumer tells it.
func (*Store) List(context.Context, store.Query) (store.Page, error) { return store.Page{}, nil }

// FailAllCalls makes every call fail with err. A nil err ends that.
func (s *Store) FailAllCalls(err error) {
	s.SetHooks(func(string, string, store.Record) error { return err }, nil)
}

// SetHooks sets the functions that may fail a call before and after it takes effect.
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

// Put stores a record without counting a call.
func (s *Store) Put(rec store.Record) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.recs[rec.Key.StoreID()] = rec
}

// PeekRecord returns a record without counting a call.
func (s *Store) PeekRecord(key dedupe.Key) store.Record {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.recs[key.StoreID()].Clone()
}

// CallCountFor returns the number of calls for an id.
func (s *Store) CallCountFor(id string) int {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.calls[id]
}

// TotalCalls returns the number of all calls.
func (s *Store) TotalCalls() int {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.total
}
