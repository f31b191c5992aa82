package storetest_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memory"
	"github.com/claimonce/claimonce/store/storetest"
)

// lister is broken in one of its listings.
type lister struct {
	*memory.Store

	troubled func(l dedupe.Listing) dedupe.Listing
	query    func(q dedupe.Query) dedupe.Query
	scanned  func(l dedupe.Listing) dedupe.Listing
}

func (s lister) List(ctx context.Context, q dedupe.Query) (dedupe.Listing, error) {
	if q.Attention {
		l, err := s.Store.List(ctx, q)
		if s.troubled != nil {
			l = s.troubled(l)
		}
		return l, err
	}
	if s.query != nil {
		q = s.query(q)
	}
	l, err := s.Store.List(ctx, q)
	if s.scanned != nil {
		l = s.scanned(l)
	}
	return l, err
}

func lists(rule string, change func(s *lister)) breakage {
	return breakage{rules: []string{rule}, make: func() func() (dedupe.Store, error) {
		s := lister{Store: memory.New()}
		change(&s)
		return shared(s)
	}}
}

func listingMutants() map[string]breakage {
	without := func(l dedupe.Listing) dedupe.Listing {
		if len(l.Records) > 0 {
			l.Records = l.Records[1:]
		}
		return l
	}
	twice := func(l dedupe.Listing) dedupe.Listing {
		l.Records = append(l.Records, l.Records...)
		return l
	}
	return map[string]breakage{
		"the list leaves one out": lists("lists troubled", func(s *lister) { s.troubled = without }),
		"the list repeats itself": lists("lists troubled", func(s *lister) { s.troubled = twice }),
		"the list has no next page": lists("lists troubled", func(s *lister) {
			s.troubled = func(l dedupe.Listing) dedupe.Listing { l.Next = ""; return l }
		}),
		"the list has no time": lists("lists troubled", func(s *lister) {
			s.troubled = func(l dedupe.Listing) dedupe.Listing {
				for i := range l.Records {
					l.Records[i].AttentionAt = time.Time{}
				}
				return l
			}
		}),
		"the scan leaves one out": lists("scan", func(s *lister) { s.scanned = without }),
		"the scan repeats itself": lists("scan", func(s *lister) { s.scanned = twice }),
		"the scan has no next page": lists("scan", func(s *lister) {
			s.scanned = func(l dedupe.Listing) dedupe.Listing { l.Next = ""; return l }
		}),
		"the scan knows no segments": lists("scan", func(s *lister) {
			s.query = func(q dedupe.Query) dedupe.Query { q.Segment, q.Of = 0, 1; return q }
		}),
		"the scan rounds times": lists("scan", func(s *lister) {
			s.query = func(q dedupe.Query) dedupe.Query {
				q.LockedBefore = q.LockedBefore.Truncate(time.Millisecond)
				return q
			}
		}),
		"the scan does not look for waiting ones": lists("scan", func(s *lister) {
			s.query = func(q dedupe.Query) dedupe.Query { q.WaitingSince = time.Time{}; return q }
		}),
		"the scan does not look for messages": lists("scan", func(s *lister) {
			s.query = func(q dedupe.Query) dedupe.Query { q.Undispatched = false; return q }
		}),
		"the relay gets no list": lists("scan", func(s *lister) {
			s.query = func(q dedupe.Query) dedupe.Query { q.Relay = false; return q }
		}),
		"the scan brings results": lists("scan", func(s *lister) {
			s.scanned = func(l dedupe.Listing) dedupe.Listing {
				for i := range l.Records {
					l.Records[i].Result = &dedupe.Result{}
				}
				return l
			}
		}),
		"written back, the result is lost": {
			rules: []string{"written back"},
			make: func() func() (dedupe.Store, error) {
				return shared(&lazy{Store: memory.New(), parts: map[string][]byte{}, forgetful: true})
			},
		},
	}
}

// lazy keeps large bodies apart, and brings them only when it is asked to.
type lazy struct {
	*memory.Store

	parts     map[string][]byte
	forgetful bool
}

func (s *lazy) Swap(
	ctx context.Context, key dedupe.Key, expect dedupe.Expect, next dedupe.Record,
) (dedupe.Record, error) {
	next = next.Clone()
	switch {
	case next.Result == nil:
	case next.Result.Apart != "" && s.forgetful:
		s.parts[next.Result.Apart] = nil
	case len(next.Result.Body) > 1000:
		id := fmt.Sprint(len(s.parts))
		s.parts[id] = bytes.Clone(next.Result.Body)
		next.Result.Apart, next.Result.Body, next.Result.Headers = id, nil, nil
	}
	return s.Store.Swap(ctx, key, expect, next)
}

func (s *lazy) FetchResult(_ context.Context, rec dedupe.Record) (dedupe.Result, error) {
	body, ok := s.parts[rec.Result.Apart]
	if !ok {
		return dedupe.Result{}, errors.New("no such part")
	}
	res := *rec.Clone().Result
	// All that the rule's results have.
	res.Body, res.Headers = bytes.Clone(body), map[string]string{"ETag": `"1"`, "Location": "/refunds/1"}
	return res, nil
}

// The listing rules ask nothing of a store that can list nothing, and say so.
func TestListingRulesAreForThoseWhoCan(t *testing.T) {
	t.Parallel()
	for _, rule := range []string{"lists troubled", "scan"} {
		err := ruleNamed(t, rule).Check(t.Context(), storetest.Rig{Open: shared(struct{ dedupe.Store }{memory.New()})})
		if err != nil {
			t.Errorf("%s: got %v, want nothing asked", rule, err)
		}
	}
}
