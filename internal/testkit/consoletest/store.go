package consoletest

import (
	"context"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/retry"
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

// Load implements [dedupe.Store].
func (s *Store) Load(ctx context.Context, key dedupe.Key) (dedupe.Record, error) {
	if s.Loads.Add(1); s.LoadErr != nil {
		return dedupe.Record{}, s.LoadErr
	}
	return s.Store.Load(ctx, key)
}

// Swap counts the writes that succeed.
func (s *Store) Swap(ctx context.Context, key dedupe.Key, e dedupe.Expect, next dedupe.Record) (dedupe.Record, error) {
	rec, err := s.Store.Swap(ctx, key, e, next)
	if err == nil {
		s.Writes.Add(1)
	}
	return rec, err
}

// List implements [dedupe.Lister].
func (s *Store) List(ctx context.Context, q dedupe.Query) (dedupe.Listing, error) {
	switch {
	case !q.Attention && !q.Relay:
		s.Scans.Add(1)
	case q.Page == "" && q.Attention && !q.Unknown:
		s.Looks.Add(1)
	case q.Page == "" && q.Relay:
		s.RelayLooks.Add(1)
	}
	if s.ListTime > 0 && !retry.Sleep(ctx, s.ListTime) {
		return dedupe.Listing{}, ctx.Err()
	}
	if s.ListErr != nil {
		return dedupe.Listing{}, s.ListErr
	}
	if q.Relay && s.RelayErr != nil {
		return dedupe.Listing{}, s.RelayErr
	}
	return s.Store.List(ctx, q)
}

// Browse implements [dedupe.Browser].
func (s *Store) Browse(_ context.Context, q dedupe.Browse) (dedupe.Listing, error) {
	s.Scans.Add(1)
	if page, _ := strconv.Atoi(q.Page); page < s.EmptyPages {
		return dedupe.Listing{Next: strconv.Itoa(page + 1), Read: q.Limit}, nil
	}
	return dedupe.Listing{Records: slices.Collect(s.All())}, nil
}

// Size implements [dedupe.Browser].
func (*Store) Size(context.Context) (int64, error) { return 100_000_000, nil }
