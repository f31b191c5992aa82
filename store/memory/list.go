package memory

import (
	"context"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/store"
)

// defaultPage is the page size if a query sets none.
const defaultPage = 100

// List implements [store.Lister]. A page may look at all records.
func (s *Store) List(ctx context.Context, q store.Query) (store.Listing, error) {
	if err := ctx.Err(); err != nil {
		return store.Listing{}, fmt.Errorf("memory: list: %w", err)
	}
	if q.Attention || q.Relay {
		return s.list(q), nil
	}
	if q.Whole {
		q.Segment, q.Of = 0, 0
	}
	return s.scan(q)
}

func (s *Store) list(q store.Query) store.Listing {
	var found store.Listing
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.after(q.Page) {
		rec := e.rec
		if !q.Finds(*rec) || rec.Schema > store.SchemaVersion {
			continue
		}
		if len(found.Records) == orDefault(q.Limit) {
			return found
		}
		listed := store.Record{Key: rec.Key, AttentionAt: rec.AttentionAt}
		if rec.State == store.StateUnknown { // It gives no more than any store must.
			listed.State = rec.State
		}
		found.Records = append(found.Records, listed)
		found.Read++
		found.Next = e.id
	}
	found.Next = ""
	return found
}

func (s *Store) scan(q store.Query) (store.Listing, error) {
	if q.Segment < 0 || q.Segment >= max(q.Of, 1) {
		return store.Listing{}, fmt.Errorf("memory: scan: segment %d of %d: count them from 0",
			q.Segment, max(q.Of, 1))
	}
	var found store.Listing
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.after(q.Page) {
		if segment(e.id, q.Of) != q.Segment {
			continue
		}
		if found.Read == orDefault(q.Limit) {
			return found, nil
		}
		found.Read++
		found.Next = e.id
		if rec := *e.rec; rec.Schema <= store.SchemaVersion && q.Finds(rec) {
			if rec = rec.Clone(); !q.Whole {
				rec.Result = nil
			}
			found.Records = append(found.Records, rec)
		}
	}
	found.Next = ""
	return found, nil
}

type entry struct {
	id  string
	rec *store.Record
}

// after returns the records that follow a page, in the order of their ids. The caller holds the lock.
func (s *Store) after(page string) []entry {
	if s.sorted == nil {
		for key, rec := range s.records {
			s.sorted = append(s.sorted, entry{key.StoreID(), rec})
		}
		slices.SortFunc(s.sorted, func(a, b entry) int { return strings.Compare(a.id, b.id) })
	}
	byID := func(e entry, id string) int { return strings.Compare(e.id, id) }
	i, known := slices.BinarySearchFunc(s.sorted, page, byID)
	if known {
		i++
	}
	return s.sorted[i:]
}

func orDefault(limit int) int {
	if limit <= 0 {
		return defaultPage
	}
	return limit
}

func segment(id string, of int) int {
	h := fnv.New32a()
	_, _ = h.Write([]byte(id))
	return int(h.Sum32() % uint32(max(of, 1))) //nolint:gosec // the number of segments is small
}
