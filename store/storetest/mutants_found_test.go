package storetest_test

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memory"
	"github.com/claimonce/claimonce/store/storetest"
)

// finder puts large results before their records, and finds them; the flags are its mistakes.
type finder struct {
	*memory.Store

	ofAnybody, ofAnyOwner, cut, unnoted bool

	mu    sync.Mutex
	parts map[string]dedupe.Result
}

func (s *finder) id(rec dedupe.Record) string {
	if s.ofAnyOwner {
		return rec.Key.StoreID()
	}
	return rec.Owner + rec.Key.StoreID()
}

func (s *finder) Swap(
	ctx context.Context, key dedupe.Key, expect dedupe.Expect, next dedupe.Record,
) (dedupe.Record, error) {
	next = next.Clone()
	if res := next.Result; res != nil && res.Apart == "" && len(res.Body) > 1000 {
		id := s.id(next)
		if !expect.FromOwner() && !s.ofAnybody {
			id = "answer" + next.Revision + id
		}
		s.mu.Lock()
		s.parts[id] = *next.Clone().Result
		s.mu.Unlock()
		res.Apart = id
	}
	if next.Result != nil && next.Result.Apart != "" {
		next.Result.Body, next.Result.Headers = nil, nil
	}
	return s.Store.Swap(ctx, key, expect, next)
}

func (s *finder) FetchResult(_ context.Context, rec dedupe.Record) (dedupe.Result, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	res, ok := s.parts[rec.Result.Apart]
	if !ok {
		res = *rec.Clone().Result
		res.Unavailable = true
	}
	res.Apart = rec.Result.Apart
	return res, nil
}

func (s *finder) FindResult(_ context.Context, rec dedupe.Record) (dedupe.Result, bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	res, ok := s.parts[s.id(rec)]
	if ok && !s.unnoted {
		res.Apart = s.id(rec)
	}
	if ok && s.cut {
		res.Body, s.parts[s.id(rec)] = nil, dedupe.Result{}
	}
	return res, ok, nil
}

func finds(change func(s *finder)) breakage {
	return breakage{rules: []string{"found results"}, make: func() func() (dedupe.Store, error) {
		s := &finder{Store: memory.New(), parts: map[string]dedupe.Result{}}
		change(s)
		return shared(s)
	}}
}

func foundMutants() map[string]breakage {
	return map[string]breakage{
		"finds void answers":          finds(func(s *finder) { s.ofAnybody = true }),
		"finds another owner's":       finds(func(s *finder) { s.ofAnyOwner = true }),
		"finds a part of a result":    finds(func(s *finder) { s.cut = true }),
		"finds, and does not say how": finds(func(s *finder) { s.unnoted = true }),
	}
}

func TestAFinderWithoutMistakesKeepsTheRules(t *testing.T) {
	t.Parallel()
	for _, rule := range []string{"found results", "written back", "large results"} {
		err := ruleNamed(t, rule).Check(t.Context(), storetest.Rig{Open: finds(func(*finder) {}).make()})
		if err != nil {
			t.Errorf("%s: %v", rule, err)
		}
	}
}

// misspelt has every ability by its name, and none by its signature.
type misspelt struct{ dedupe.Store }

func (misspelt) List(context.Context, *dedupe.Query) (dedupe.Listing, error) {
	return dedupe.Listing{}, nil
}

func (misspelt) FetchResult(context.Context, *dedupe.Record) (dedupe.Result, error) {
	return dedupe.Result{}, nil
}

func (misspelt) FindResult(context.Context, dedupe.Record) (*dedupe.Result, error) {
	return nil, nil //nolint:nilnil // never called
}

// A method that is none of the interface's would never be called, and nobody would know.
func TestAbilitiesWithAnotherSignatureAreNoticed(t *testing.T) {
	t.Parallel()
	for name, method := range map[string]string{
		"lists troubled": "List", "scan": "List", "written back": "FetchResult", "found results": "FindResult",
	} {
		err := ruleNamed(t, name).Check(t.Context(), storetest.Rig{Open: shared(misspelt{memory.New()})})
		if err == nil || !strings.Contains(err.Error(), "a method "+method+", but does not implement dedupe.") {
			t.Errorf("%s: got %v, want it to speak of %s", name, err, method)
		}
	}
}

// What a store cannot do is skipped and named, not passed over.
func TestRulesOfAbilitiesSayWhatTheyDidNotAsk(t *testing.T) {
	t.Parallel()
	none := storetest.Rig{Open: shared(struct{ dedupe.Store }{memory.New()})}
	all := storetest.Rig{Open: finds(func(*finder) {}).make()}
	for name, ability := range map[string]string{
		"lists troubled": "Lister", "scan": "Lister", "written back": "ResultFetcher", "found results": "ResultFinder",
	} {
		rule := ruleNamed(t, name)
		if got := storetest.Unasked(rule, none); got != "the store does not implement dedupe."+ability {
			t.Errorf("%s: got %q, want it to name %s", name, got, ability)
		}
		if got := storetest.Unasked(rule, all); got != "" {
			t.Errorf("%s, of a store that can: got %q", name, got)
		}
	}
}
