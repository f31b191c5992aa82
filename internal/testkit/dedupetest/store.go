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

// Get returns a record without counting a call.
func (s *MapStore) Get(key dedupe.Key) store.Record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.records[key.StoreID()].Clone()
}

// Put stores a record without counting a call.
func (s *MapStore) Put(rec store.Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.records[rec.Key.StoreID()] = rec.Clone()
}

// TakeCallCounts returns the numbers of calls, and resets them.
func (s *MapStore) TakeCallCounts() (loads, swaps int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	loads, swaps = s.loads, s.swaps
	s.loads, s.swaps = 0, 0
	return loads, swaps
}

// NewMapStore returns an empty store.
func NewMapStore() *MapStore { return &MapStore{records: map[string]store.Record{}} }

// ErrStore is the error of a call that may or may not have landed.
var ErrStore = errors.New("connection reset")

// A WriteFault says how one write goes wrong.
type WriteFault uint8

// The faults.
const (
	NoFault       WriteFault = iota
	LoseResponse             // lands, but its response is lost
	LoseRequest              // is lost on its way
	Delayed                  // is given up by the caller, and lands later: see [FaultyStore.ApplyDelayedWrites]
	TooLarge                 // is rejected permanently
	RepeatedBySDK            // lands; the client repeats it by itself, and reports the conflict with its own first try
	Hangs                    // waits for the end of the caller's context, and never lands
)

// A FaultyStore is one worker's connection to the store.
// Writes suffer the queued faults in order, then the default fault.
type FaultyStore struct {
	*MapStore

	Mu            sync.Mutex
	nextFaults    []WriteFault
	defaultFault  WriteFault
	NextDelay     time.Duration           // delays the next write's response
	DelayedWrites []func() error          // the writes that wait for [FaultyStore.ApplyDelayedWrites]
	Skew          time.Duration           // the clock skew to report; zero reports none
	BeforeWrite   func(next store.Record) // is called before each write
}

// FailNext queues faults for the next writes.
func (s *FaultyStore) FailNext(faults ...WriteFault) {
	s.Mu.Lock()
	s.nextFaults = append(s.nextFaults, faults...)
	s.Mu.Unlock()
}

// SetPersistentFault clears the queue, and makes f the fault of every write.
func (s *FaultyStore) SetPersistentFault(f WriteFault) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.nextFaults = nil
	s.defaultFault = f
}

// NextFault takes the next write's fault and delay.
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

// ClockSkew serves [store.Capabilities].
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
		<-time.After(slow) // a late response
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
	case NoFault, LoseResponse, RepeatedBySDK: // The write lands.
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

// ApplyDelayedWrites lets the delayed writes land, if they still can.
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

// RunWithSynctestClient runs f in a synctest bubble, with a client on its own [FaultyStore].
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
