package dedupetest

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// MapStore is the smallest possible store: a map with compare-and-swap.
type MapStore struct {
	mu      sync.Mutex
	records map[string]store.Record
	swaps   int
	loads   int
}

// Describe implements [store.Store].
func (*MapStore) Describe() store.Capabilities { return store.Capabilities{} }

// Load implements [store.Store].
func (s *MapStore) Load(_ context.Context, key dedupe.Key) (store.Record, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.loads++
	return s.records[key.StoreID()].Clone(), nil
}

// CompareAndSwap implements [store.Store].
func (s *MapStore) CompareAndSwap(
	_ context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.swaps++
	stored := s.records[key.StoreID()]
	if !expect.MetBy(stored) {
		return stored.Clone(), store.ErrConflict
	}
	s.records[key.StoreID()] = next.Clone()
	return next.Clone(), nil
}

// Get returns a record without affecting the call counts.
func (s *MapStore) Get(key dedupe.Key) store.Record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.records[key.StoreID()].Clone()
}

// Put stores a record without affecting the call counts.
func (s *MapStore) Put(rec store.Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.records[rec.Key.StoreID()] = rec.Clone()
}

// TakeCallCounts returns the number of Load and CompareAndSwap calls and resets both counters.
func (s *MapStore) TakeCallCounts() (loads, swaps int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	loads, swaps = s.loads, s.swaps
	s.loads, s.swaps = 0, 0
	return loads, swaps
}

// NewMapStore returns an empty store.
func NewMapStore() *MapStore { return &MapStore{records: map[string]store.Record{}} }

// ErrStore is an ambiguous store error: the failed call may or may not have taken effect.
var ErrStore = errors.New("connection reset")

// A WriteFault is a failure that can be injected into a single store write.
type WriteFault uint8

// The write faults that a [FaultyStore] can inject.
const (
	NoFault       WriteFault = iota
	LoseResponse             // The write is applied, but its response is lost.
	LoseRequest              // The write never reaches the store.
	Delayed                  // The call fails, but [FaultyStore.ApplyDelayedWrites] applies it later.
	TooLarge                 // The write is rejected with store.ErrTooLarge.
	RepeatedBySDK            // The write is applied, then the SDK retries it and reports a conflict.
	Hangs                    // The write blocks until its context is done and is never applied.
)

// A FaultyStore simulates one worker's unreliable connection to the store. Each write consumes the next queued fault,
// or uses the default fault once the queue is empty.
type FaultyStore struct {
	*MapStore

	Mu            sync.Mutex
	nextFaults    []WriteFault
	defaultFault  WriteFault
	NextDelay     time.Duration           // delays the next write's response
	DelayedWrites []func() error          // pending writes for [FaultyStore.ApplyDelayedWrites] to apply
	Skew          time.Duration           // the clock skew to report; zero means not measured
	BeforeWrite   func(next store.Record) // called before each write
}

// FailNext queues faults for the next writes.
func (s *FaultyStore) FailNext(faults ...WriteFault) {
	s.Mu.Lock()
	s.nextFaults = append(s.nextFaults, faults...)
	s.Mu.Unlock()
}

// SetPersistentFault discards the queued faults and injects f into every subsequent write.
func (s *FaultyStore) SetPersistentFault(f WriteFault) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.nextFaults = nil
	s.defaultFault = f
}

// NextFault consumes and returns the fault and delay for the next write.
func (s *FaultyStore) NextFault() (WriteFault, time.Duration) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	slow := s.NextDelay
	s.NextDelay = 0
	if len(s.nextFaults) == 0 {
		return s.defaultFault, slow
	}
	f := s.nextFaults[0]
	s.nextFaults = s.nextFaults[1:]
	return f, slow
}

func (s *FaultyStore) isDown() bool {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.defaultFault == LoseRequest || s.defaultFault == Hangs
}

// Describe implements [store.Store].
func (s *FaultyStore) Describe() store.Capabilities {
	return store.Capabilities{ClockSkew: s.ClockSkew}
}

// ClockSkew implements the ClockSkew function of [store.Capabilities].
func (s *FaultyStore) ClockSkew() (time.Duration, bool) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.Skew, s.Skew != 0
}

// Load implements [store.Store].
func (s *FaultyStore) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	if s.isDown() {
		return store.Record{}, ErrStore
	}
	return s.MapStore.Load(ctx, key)
}

// CompareAndSwap implements [store.Store].
func (s *FaultyStore) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if err := ctx.Err(); err != nil {
		return store.Record{}, err
	}
	if s.BeforeWrite != nil {
		s.BeforeWrite(next)
	}
	f, slow := s.NextFault()
	current, err := s.casWithFault(ctx, f, key, expect, next)
	if slow > 0 {
		<-time.After(slow) // Delay the response.
	}
	return current, err
}

func (s *FaultyStore) casWithFault(
	ctx context.Context, f WriteFault, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	switch f {
	case LoseRequest:
		return store.Record{}, ErrStore
	case TooLarge:
		return store.Record{}, store.ErrTooLarge
	case Hangs:
		<-ctx.Done()
		return store.Record{}, ctx.Err()
	case Delayed:
		s.Mu.Lock()
		s.DelayedWrites = append(s.DelayedWrites, func() error {
			_, err := s.MapStore.CompareAndSwap(context.WithoutCancel(ctx), key, expect, next)
			return err
		})
		s.Mu.Unlock()
		return store.Record{}, ErrStore
	case NoFault, LoseResponse, RepeatedBySDK: // The write reaches the store.
	}
	current, err := s.MapStore.CompareAndSwap(ctx, key, expect, next)
	switch {
	case f == LoseResponse:
		return store.Record{}, ErrStore
	case f == RepeatedBySDK && err == nil:
		return s.MapStore.CompareAndSwap(ctx, key, expect, next)
	}
	return current, err
}

// ApplyDelayedWrites attempts the delayed writes and returns the result of each. A write fails if its precondition no
// longer holds.
func (s *FaultyStore) ApplyDelayedWrites() []error {
	s.Mu.Lock()
	late := s.DelayedWrites
	s.DelayedWrites = nil
	s.Mu.Unlock()
	var errs []error
	for _, write := range late {
		errs = append(errs, write())
	}
	return errs
}

// RunWithSynctestClient runs f in a synctest bubble, passing it a client backed by a new [FaultyStore].
func RunWithSynctestClient(
	t *testing.T, recovery dedupe.Recovery, cfg dedupe.Config,
	f func(t *testing.T, records *FaultyStore, client *dedupe.Client),
) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		records := &FaultyStore{MapStore: NewMapStore()}
		f(t, records, NewClient(t, records, recovery, cfg))
	})
}
