// Package testnamespace lets consumertest and localtest run isolated tests against the user's own store.
package testnamespace

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

// A Namespace separates one test's records from all others in a table. It is safe for concurrent use.
//
// Invariants:
//   - Records are stored with a random prefix on the operation name, so other tests never treat their own work as a
//     duplicate, and other workers' reconcilers and outbox relays ignore these records. The test's worker sees keys
//     without the prefix.
//   - Only the keys that the test has written are read. The table is never listed, and nothing is deleted.
type Namespace struct {
	prefix string

	mu   sync.Mutex
	keys []store.Key // keys written so far, without the prefix; append-only
}

// NewNamespace returns an empty namespace.
func NewNamespace() *Namespace { return &Namespace{prefix: "test-" + rand.Text() + "."} }

// WrapStore validates the user's store and returns a view of it that is restricted to the namespace.
func (n *Namespace) WrapStore(ctx context.Context, records store.Store) (*NamespacedStore, error) {
	if records == nil {
		return nil, errors.New("UseConfiguredStore is set, but the config has no Store; set one for a test database")
	}
	if check := records.Describe().Check; check != nil {
		if err := check(ctx); err != nil && !errors.Is(err, store.ErrNoIndex) { // Plain jobs don't need the index.
			return nil, err
		}
	}
	return &NamespacedStore{n, records}, nil
}

func (n *Namespace) prefixKey(key store.Key) store.Key {
	key.Operation = n.prefix + key.Operation
	return key
}

func (n *Namespace) trackWrittenKey(key store.Key) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !slices.Contains(n.keys, key) {
		n.keys = append(n.keys, key)
	}
}

func (n *Namespace) writtenKeys() []store.Key {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.keys
}

func (n *Namespace) compareAndSwap(
	ctx context.Context, swapper engine.CompareAndSwapper, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	n.trackWrittenKey(key) // Track the key first, because a write can be applied even if it returns an error.
	next.Key = n.prefixKey(next.Key)
	current, err := swapper.CompareAndSwap(ctx, n.prefixKey(key), expect, next)
	return recordWithKey(current, key), err
}

func recordWithKey(rec store.Record, key store.Key) store.Record {
	if rec.State != store.StateAbsent {
		rec.Key = key
	}
	return rec
}

// A NamespacedStore is the part of the user's store that belongs to one [Namespace].
type NamespacedStore struct {
	namespace *Namespace
	records   store.Store
}

var _ engine.TestStoreProxy = (*NamespacedStore)(nil)

// Describe implements [store.Store]. It omits the database clock because all writers in a namespace share the test's
// clock, which may be fake.
func (s *NamespacedStore) Describe() store.Capabilities {
	return store.Capabilities{Name: s.records.Describe().Name, List: s.list}
}

// Load implements [store.Store].
func (s *NamespacedStore) Load(ctx context.Context, key store.Key) (store.Record, error) {
	if !slices.Contains(s.namespace.writtenKeys(), key) {
		return store.Record{}, ctx.Err()
	}
	rec, err := s.records.Load(ctx, s.namespace.prefixKey(key))
	return recordWithKey(rec, key), err
}

// CompareAndSwap implements [store.Store].
func (s *NamespacedStore) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	return s.namespace.compareAndSwap(ctx, s.records, key, expect, next)
}

// list loads each record by key, so unlike an index query it never returns stale results.
func (s *NamespacedStore) list(ctx context.Context, q store.Query) (page store.Page, _ error) {
	if q.Segment != 0 {
		return page, nil
	}
	for _, key := range s.namespace.writtenKeys() {
		rec, err := s.Load(ctx, key)
		if err != nil {
			return store.Page{}, err
		}
		page.Scanned++
		if rec.State != store.StateAbsent && q.Matches(rec) {
			page.Records = append(page.Records, rec)
		}
	}
	return page, nil
}

// TransactionStore returns the unwrapped store. A handler needs it to begin a transaction that commits its own writes
// together with the completed record.
func (s *NamespacedStore) TransactionStore() (store.Store, error) { return s.records, nil }

// WrapCommit wraps a handler's transaction so that the record is written under the prefixed key. The transaction would
// otherwise bypass the namespace.
func (s *NamespacedStore) WrapCommit(tx engine.CompareAndSwapper) engine.CompareAndSwapper {
	return namespacedTx{s.namespace, tx}
}

type namespacedTx struct {
	namespace *Namespace
	tx        engine.CompareAndSwapper
}

func (n namespacedTx) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	return n.namespace.compareAndSwap(ctx, n.tx, key, expect, next)
}
