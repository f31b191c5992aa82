package reconcile_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// spyStore is a store that supports fault injection and counts record loads, excluding checkpoints.
type spyStore struct {
	*memstore.Store

	loads atomic.Int64
	fail  atomic.Pointer[func(call string) error]
}

func (c *spyStore) setFault(f func(call string) error) { c.fail.Store(&f) }

func (c *spyStore) err(call string) error {
	if f := c.fail.Load(); f != nil {
		return (*f)(call)
	}
	return nil
}

func (c *spyStore) Describe() store.Capabilities {
	caps := c.Store.Describe()
	caps.List = c.List
	return caps
}

func (c *spyStore) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	if !strings.HasPrefix(key.ID, engine.CheckpointFingerprint) {
		c.loads.Add(1)
	}
	if err := c.err("load"); err != nil {
		return store.Record{}, err
	}
	return c.Store.Load(ctx, key)
}

func (c *spyStore) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if err := c.err("swap"); err != nil {
		return store.Record{}, err
	}
	cur, err := c.Store.CompareAndSwap(ctx, key, expect, next)
	if err == nil {
		err = c.err("response of swap")
	}
	return cur, err
}

func (c *spyStore) List(ctx context.Context, q store.Query) (store.Page, error) {
	call := "scan"
	if q.Attention || q.AwaitingRelay {
		call, q.Limit = "troubled", min(q.Limit, 3) // Force pagination.
	}
	if err := c.err(call); err != nil {
		return store.Page{}, err
	}
	return c.Store.List(ctx, q)
}

var errDown = errors.New("the store is down")

// skewedStore is a store that reports the local clock as being ahead of the store's clock.
type skewedStore struct {
	*memstore.Store

	ahead time.Duration
}

func (s skewedStore) Describe() store.Capabilities {
	caps := s.Store.Describe()
	caps.ClockSkew = s.ClockSkew
	return caps
}

func (s skewedStore) ClockSkew() (time.Duration, bool) { return s.ahead, true }

// longList is a store whose attention list has many records, all of them waiting for an operator.
type longList struct {
	*spyStore

	at time.Time
}

const listedRecords = 1250

func (l longList) Describe() store.Capabilities {
	caps := l.Store.Describe()
	caps.List = l.List
	return caps
}

func (l longList) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	if strings.HasPrefix(key.ID, engine.CheckpointFingerprint) {
		return l.spyStore.Load(ctx, key)
	}
	l.loads.Add(1)
	return store.Record{
		Schema: store.SchemaVersion, Key: key, State: store.StateRetryable,
		Attention: store.Attention{Reasons: store.AttentionExhausted, At: l.at},
	}, nil
}

func (l longList) List(ctx context.Context, q store.Query) (got store.Page, err error) {
	if !q.Attention {
		return l.spyStore.List(ctx, q)
	}
	first, _ := strconv.Atoi(q.Cursor)
	for i := first; i < min(first+q.Limit, listedRecords); i++ {
		got.Records = append(got.Records, store.Record{Key: keyOf(i), Attention: store.Attention{At: l.at}})
	}
	if first+q.Limit < listedRecords {
		got.NextCursor = strconv.Itoa(first + q.Limit)
	}
	return got, nil
}

// unlistableStore is a store that does not support listing.
type unlistableStore struct{ store.Store }

func (unlistableStore) Describe() store.Capabilities { return store.Capabilities{} }

// faultySegment is a store that panics when the given segment is scanned.
type faultySegment struct {
	*memstore.Store

	segment int
}

func (s *faultySegment) Describe() store.Capabilities {
	caps := s.Store.Describe()
	caps.List = s.List
	return caps
}

func (s *faultySegment) List(ctx context.Context, q store.Query) (store.Page, error) {
	if !q.Attention && !q.AwaitingRelay && q.Segment == s.segment {
		panic("a fault of the store")
	}
	return s.Store.List(ctx, q)
}
