package storetest_test

import (
	"context"
	"errors"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
	"github.com/claimonce/claimonce/store/storetest"
)

// shared gives handles on one store.
func shared(s store.Store) func() (store.Store, error) {
	return func() (store.Store, error) { return s, nil }
}

func TestRulesHaveNamesAndSentences(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for _, r := range storetest.Rules() {
		if r.Name == "" || seen[r.Name] || strings.Contains(r.Name, "/") {
			t.Errorf("the name %q is empty, taken or no name of a subtest", r.Name)
		}
		seen[r.Name] = true
		if !strings.HasSuffix(r.Description, ".") {
			t.Errorf("%s: %q is no sentence", r.Name, r.Description)
		}
	}
}

// numbersAreFloats breaks one rule.
func numbersAreFloats() func() (store.Store, error) {
	return fieldMutants()["numbers are floats"].make()
}

func TestHandlesThatCannotBeOpenedFailTheRule(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func() (store.Store, error){
		"an error": func() (store.Store, error) { return nil, errors.New("no such table") },
		"nothing":  func() (store.Store, error) { return nil, nil },
	} {
		failures := storetest.Failures(storetest.CheckAll(t.Context(), storetest.Harness{Open: open}))
		if len(failures) != len(storetest.Rules()) {
			t.Errorf("where Open gives %s, %d rules fail, want all", name, len(failures))
		}
	}
}

func TestPanicsFailTheRule(t *testing.T) {
	t.Parallel()
	m := mutant{Store: memstore.New()}
	m.load = func(context.Context, store.Key) (store.Record, error) { panic("index out of range") }
	err := ruleNamed(t, "absent").Check(t.Context(), storetest.Harness{Open: shared(m)})
	if err == nil || !strings.Contains(err.Error(), "panic: index out of range") {
		t.Errorf("got %v, want a failure that tells of the panic", err)
	}
}

func TestCallsThatHangFailTheRule(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		m := mutant{Store: memstore.New()}
		m.load = func(ctx context.Context, key store.Key) (store.Record, error) {
			if ctx.Err() != nil {
				<-release // until the server's own timeout, say
			}
			return m.Store.Load(ctx, key)
		}
		err := ruleNamed(t, "ended context").Check(t.Context(), storetest.Harness{Open: shared(m)})
		close(release)
		if err == nil || !strings.Contains(err.Error(), "a call has not returned for 15s") {
			t.Errorf("got %v, want a failure that tells of the call", err)
		}
	})
}

func TestCheckEndsWithItsContext(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := storetest.CheckAll(ctx, storetest.Harness{Open: shared(memstore.New())})
	if !errors.Is(err, context.Canceled) || len(storetest.Failures(err)) > 0 {
		t.Errorf("got %v, want the context's error alone", err)
	}
}

// What is lost on the way is the caller's to find out, not a fault of the store.
func TestLostResponsesAreNoFault(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for seed := range basetest.Seeds(t, 5) {
			harness := storetest.Harness{Open: shared(&lossy{Store: memstore.New()}), Seed: seed}
			if err := ruleNamed(t, "linearizable").Check(t.Context(), harness); err != nil {
				t.Error(err)
			}
		}
	})
}

// A store that asks what rejected it may be told what came later: see ReadsAfterConflict.
func TestReadsAfterConflicts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		late := func() func() (store.Store, error) {
			m := mutant{Store: memstore.New()}
			m.swap = func(
				ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
			) (store.Record, error) {
				current, err := m.Store.CompareAndSwap(ctx, key, expect, next)
				if errors.Is(err, store.ErrConflict) {
					runtime.Gosched() // others write
					if current, loadErr := m.Store.Load(ctx, key); loadErr == nil {
						return current, err
					}
				}
				return current, err
			}
			return shared(m)
		}
		for seed := range basetest.Seeds(t, 5) {
			harness := storetest.Harness{Open: late(), ReadsAfterConflict: true, Seed: seed}
			if err := ruleNamed(t, "linearizable").Check(t.Context(), harness); err != nil {
				t.Error(err)
			}
		}
		for _, name := range []string{
			"reads are eventually consistent", "test, then write", "writes that were given up land whatever is there",
		} {
			t.Log(name)
			_ = wantBroken(t, "linearizable",
				storetest.Harness{Open: workerMutants()[name].make(), ReadsAfterConflict: true})
		}
	})
}

// The picture is for whoever looks for the race.
func TestHistoriesThatAreNotLinearizableAreDrawn(t *testing.T) {
	t.Parallel()
	harness := storetest.Harness{Open: workerMutants()["reads are eventually consistent"].make()}
	err := wantBroken(t, "linearizable", harness)
	named := regexp.MustCompile(`see the diagram in (\S+\.html)`).FindStringSubmatch(err.Error())
	if named == nil {
		t.Fatalf("got %q, want it to name a picture", err)
	}
	if picture, err := os.ReadFile(named[1]); err != nil || !strings.Contains(string(picture), "expecting") {
		t.Errorf("the picture cannot be read or shows no swap: %v, %d bytes", err, len(picture))
	}
}

// A rule that takes errors for "nobody knows" must still see something to be kept.
func TestNoRuleIsKeptByAStoreThatRespondsWithErrorsAlone(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change  func(m *mutant, err error)
		without []string // rules without such a call
	}{
		"loads fail": {func(m *mutant, err error) {
			m.load = func(context.Context, store.Key) (store.Record, error) { return store.Record{}, err }
		}, []string{"conflict shows what is stored", "leaves what it is given"}},
		"swaps fail": {func(m *mutant, err error) {
			m.swap = func(context.Context, store.Key, store.Precondition, store.Record) (store.Record, error) {
				return store.Record{}, err
			}
		}, []string{"absent"}},
	} {
		for _, failure := range []error{
			errors.New("connection reset"), context.Canceled, store.ErrNewerSchema, store.ErrMalformedKey,
		} {
			t.Run(name+": "+failure.Error(), func(t *testing.T) {
				t.Parallel()
				m := mutant{Store: memstore.New()}
				c.change(&m, failure)
				for _, rule := range storetest.Rules() {
					err := rule.Check(t.Context(), storetest.Harness{Open: shared(m)}.PicturesIn(t.TempDir()))
					if err == nil && !slices.Contains(c.without, rule.Name) {
						t.Errorf("%q is kept, want it broken", rule.Name)
					}
				}
			})
		}
	}
}

// A store that repeats calls may tell its caller of a rejection although the first try had landed:
// see Harness.RetriesCalls.
func TestRepeatsOfCallsThatLandedAreNoFault(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		m := mutant{Store: memstore.New()}
		m.swap = func(
			ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
		) (store.Record, error) {
			if calls.Add(1)%5 == 0 {
				_, _ = m.Store.CompareAndSwap(ctx, key, expect, next) // its response is lost
				runtime.Gosched()                                     // others write
			}
			return m.Store.CompareAndSwap(ctx, key, expect, next)
		}
		for seed := range basetest.Seeds(t, 20) {
			harness := storetest.Harness{Open: shared(m), RetriesCalls: true, Seed: seed}
			if err := ruleNamed(t, "linearizable").Check(t.Context(), harness); err != nil {
				t.Error(err)
			}
		}
		for _, name := range []string{
			"reads are eventually consistent", "test, then write", "writes that were given up land whatever is there",
		} {
			t.Log(name)
			_ = wantBroken(t, "linearizable", storetest.Harness{Open: workerMutants()[name].make(), RetriesCalls: true})
		}
	})
}
