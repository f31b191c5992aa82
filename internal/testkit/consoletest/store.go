package consoletest

import (
	"context"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// A Store counts calls, and fails them on demand.
type Store struct {
	*memory.Store
	Loads, Writes, Looks, Scans atomic.Int64
	RelayLooks                  atomic.Int64
	LoadErr, ListErr, RelayErr  error
	ListTime                    time.Duration // how long each page of a list takes
	EmptyPages                  int           // how many pages a scan reads before it reaches the records
}

// Load implements [store.Store].
func (s *Store) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	if s.Loads.Add(1); s.LoadErr != nil {
		return store.Record{}, s.LoadErr
	}
	return s.Store.Load(ctx, key)
}

// Swap counts the writes that succeed.
func (s *Store) Swap(ctx context.Context, key dedupe.Key, e store.Expect, next store.Record) (store.Record, error) {
	rec, err := s.Store.Swap(ctx, key, e, next)
	if err == nil {
		s.Writes.Add(1)
	}
	return rec, err
}

// List implements [store.Lister].
func (s *Store) List(ctx context.Context, q store.Query) (store.Listing, error) {
	switch {
	case q.Whole:
		return s.whole(q), nil
	case !q.Attention && !q.Relay:
		s.Scans.Add(1)
	case q.Page == "" && q.Attention && !q.Unknown:
		s.Looks.Add(1)
	case q.Page == "" && q.Relay:
		s.RelayLooks.Add(1)
	}
	if s.ListTime > 0 && !retry.Sleep(ctx, s.ListTime) {
		return store.Listing{}, ctx.Err()
	}
	if s.ListErr != nil {
		return store.Listing{}, s.ListErr
	}
	if q.Relay && s.RelayErr != nil {
		return store.Listing{}, s.RelayErr
	}
	return s.Store.List(ctx, q)
}

func (s *Store) whole(q store.Query) store.Listing {
	s.Scans.Add(1)
	if page, _ := strconv.Atoi(q.Page); page < s.EmptyPages {
		return store.Listing{Next: strconv.Itoa(page + 1), Read: q.Limit}
	}
	return store.Listing{Records: slices.Collect(s.All())}
}

// Size pretends that the table is large.
func (*Store) Size(context.Context) (int64, error) { return 100_000_000, nil }
