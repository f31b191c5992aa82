package simulation_test

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// clocked is the store as a process with a clock of its own sees it. All processes of a bubble share its clock; so that
// one whose clock is ahead writes times that are ahead, and finds everybody else's in the past, the times of records
// are moved on their way.
type clocked struct {
	*dynamo.Store

	p *process

	mu   sync.Mutex
	seen map[dedupe.Key]sight
}

// A sight is a record as it is stored and as the process saw it: what the process leaves as it is goes back as it was,
// though the clock was set since.
type sight struct{ stored, shown store.Record }

func times(r *store.Record) []*time.Time {
	return []*time.Time{
		&r.LockedUntil, &r.OwnerWroteAt, &r.TakenUntil, &r.DispatchedAt,
		&r.AttentionAt, &r.FirstAttemptAt, &r.RefusedSince, &r.CreatedAt, &r.ClaimedAt, &r.ExpiresAt,
	}
}

func (s *clocked) show(key dedupe.Key, stored store.Record, err error) (store.Record, error) {
	if err != nil && !errors.Is(err, store.ErrConflict) {
		return stored, err
	}
	shown := stored.Clone()
	for _, t := range times(&shown) {
		if !t.IsZero() {
			*t = t.Add(-time.Duration(s.p.ahead.Load()))
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen[key] = sight{stored, shown}
	return shown, err
}

func (s *clocked) write(key dedupe.Key, next store.Record) store.Record {
	s.mu.Lock()
	defer s.mu.Unlock()
	seen, out := s.seen[key], next.Clone()
	stored, shown := times(&seen.stored), times(&seen.shown)
	for i, t := range times(&out) {
		switch {
		case t.IsZero():
		case t.Equal(*shown[i]):
			*t = *stored[i]
		default:
			*t = t.Add(time.Duration(s.p.ahead.Load()))
		}
	}
	return out
}

func (s *clocked) expect(e store.Expect) store.Expect {
	if _, ok := e.Revision(); ok {
		return e
	}
	return store.AbsentAt(time.Unix(e.ExpiredBy(), 0).Add(time.Duration(s.p.ahead.Load())))
}

// Load implements [store.Store].
func (s *clocked) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	rec, err := s.Store.Load(ctx, key)
	return s.show(key, rec, err)
}

// Swap implements [store.Store].
func (s *clocked) Swap(
	ctx context.Context, key dedupe.Key, expect store.Expect, next store.Record,
) (store.Record, error) {
	rec, err := s.Store.Swap(ctx, key, s.expect(expect), s.write(key, next))
	return s.show(key, rec, err)
}

// SwapWith passes [dynamo.Store.SwapWith] on.
func (s *clocked) SwapWith(
	ctx context.Context, key dedupe.Key, expect store.Expect, next store.Record, with []types.TransactWriteItem,
) (store.Record, error) {
	rec, err := s.Store.SwapWith(ctx, key, s.expect(expect), s.write(key, next), with)
	return s.show(key, rec, err)
}

// List implements [store.Lister].
func (s *clocked) List(ctx context.Context, q store.Query) (store.Listing, error) {
	for _, t := range []*time.Time{&q.LockedBefore, &q.WaitingSince} {
		if !t.IsZero() {
			*t = t.Add(time.Duration(s.p.ahead.Load()))
		}
	}
	l, err := s.Store.List(ctx, q)
	return s.list(l), err
}

func (s *clocked) list(l store.Listing) store.Listing {
	for i := range l.Records {
		for _, t := range times(&l.Records[i]) {
			if !t.IsZero() {
				*t = t.Add(-time.Duration(s.p.ahead.Load()))
			}
		}
	}
	return l
}

// ClockSkew implements [store.SkewMeter]: a clock that was set since the last answer is not noticed before the next
// one.
func (s *clocked) ClockSkew() (time.Duration, bool) {
	ahead, ok := s.Store.ClockSkew()
	return ahead + time.Duration(s.p.told.Load()), ok
}
