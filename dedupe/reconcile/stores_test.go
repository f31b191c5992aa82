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
	"github.com/claimonce/claimonce/store/memory"
)

// counted counts the reads of operations, and fails as it is told.
type counted struct {
	*memory.Store

	loads atomic.Int64
	fail  atomic.Pointer[func(call string) error]
}

func (s *counted) failing(f func(call string) error) { s.fail.Store(&f) }

func (s *counted) err(call string) error {
	if f := s.fail.Load(); f != nil {
		return (*f)(call)
	}
	return nil
}

func (s *counted) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	if !strings.HasPrefix(key.ID, engine.Bookmark) {
		s.loads.Add(1)
	}
	if err := s.err("load"); err != nil {
		return store.Record{}, err
	}
	return s.Store.Load(ctx, key)
}

func (s *counted) Swap(
	ctx context.Context, key dedupe.Key, expect store.Expect, next store.Record,
) (store.Record, error) {
	if err := s.err("swap"); err != nil {
		return store.Record{}, err
	}
	cur, err := s.Store.Swap(ctx, key, expect, next)
	if err == nil {
		err = s.err("answer of swap")
	}
	return cur, err
}

func (s *counted) List(ctx context.Context, q store.Query) (store.Listing, error) {
	call := "scan"
	if q.Attention || q.Relay {
		call, q.Limit = "troubled", min(q.Limit, 3) // short pages
	}
	if err := s.err(call); err != nil {
		return store.Listing{}, err
	}
	return s.Store.List(ctx, q)
}

var errDown = errors.New("the store is down")

// skewed knows that this machine's clock is ahead of its own.
type skewed struct {
	*memory.Store

	ahead time.Duration
}

func (s skewed) ClockSkew() (time.Duration, bool) { return s.ahead, true }

// longList lists many records that are left to people.
type longList struct {
	*counted

	at time.Time
}

const listedRecords = 1250

func (s longList) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	if strings.HasPrefix(key.ID, engine.Bookmark) {
		return s.counted.Load(ctx, key)
	}
	s.loads.Add(1)
	return store.Record{
		Schema: store.SchemaVersion, Key: key, State: store.StateRetryable,
		NeedsAttention: store.AttentionExhausted, AttentionAt: s.at,
	}, nil
}

func (s longList) List(ctx context.Context, q store.Query) (got store.Listing, err error) {
	if !q.Attention {
		return s.counted.List(ctx, q)
	}
	first, _ := strconv.Atoi(q.Page)
	for i := first; i < min(first+q.Limit, listedRecords); i++ {
		got.Records = append(got.Records, store.Record{Key: keyOf(i), AttentionAt: s.at})
	}
	if first+q.Limit < listedRecords {
		got.Next = strconv.Itoa(first + q.Limit)
	}
	return got, nil
}

// bare lists nothing.
type bare struct{ store.Store }

// faultySegment panics when one of its segments is looked through.
type faultySegment struct {
	*memory.Store

	segment int
}

func (s *faultySegment) List(ctx context.Context, q store.Query) (store.Listing, error) {
	if !q.Attention && !q.Relay && q.Segment == s.segment {
		panic("a fault of the store")
	}
	return s.Store.List(ctx, q)
}
