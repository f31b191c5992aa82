package storetest_test

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
	"github.com/claimonce/claimonce/store/storetest"
)

// A mutant is a store that is broken in one way. What it does not do itself it leaves to a healthy one.
type mutant struct {
	*memstore.Store

	load func(ctx context.Context, key store.Key) (store.Record, error)
	swap func(ctx context.Context, key store.Key, expect store.Precondition, next store.Record) (store.Record, error)
}

func (m mutant) Load(ctx context.Context, key store.Key) (store.Record, error) {
	if m.load == nil {
		return m.Store.Load(ctx, key)
	}
	return m.load(ctx, key)
}

func (m mutant) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if m.swap == nil {
		return m.Store.CompareAndSwap(ctx, key, expect, next)
	}
	return m.swap(ctx, key, expect, next)
}

// breakage makes a broken store and names rules that must notice.
type breakage struct {
	make  func() func() (store.Store, error)
	rules []string
}

// broken breaks one store that all handles share.
func broken(rule string, change func(m *mutant)) breakage {
	return breakage{rules: []string{rule}, make: func() func() (store.Store, error) {
		m := mutant{Store: memstore.New()}
		change(&m)
		return shared(m)
	}}
}

// all lists every mutant.
func all() map[string]breakage {
	list := map[string]breakage{}
	for _, part := range []map[string]breakage{
		registerMutants(), expiryMutants(), fieldMutants(), resultMutants(),
		copyMutants(), idMutants(), schemaMutants(), contextMutants(), workerMutants(),
		raceMutants(), goroutineMutants(), listingMutants(),
	} {
		maps.Copy(list, part)
	}
	return list
}

func TestEachMutantFailsTheRuleThatItBreaks(t *testing.T) {
	basetest.SkipUnlessLong(t)
	t.Parallel()
	for name, b := range all() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				time.Sleep(27 * 365 * 24 * time.Hour) // Fake time starts in 2000, and some mutants read the clock.
				harness := storetest.Harness{Open: b.make()}
				for _, rule := range b.rules {
					_ = wantBroken(t, rule, harness)
				}
			})
		})
	}
}

// wantBroken returns the failure of a rule on a broken store. Most rules must fail at once. A rule about concurrent
// calls sees a race only if the scheduler lets it happen, so it runs until then.
func wantBroken(t *testing.T, rule string, harness storetest.Harness) error {
	t.Helper()
	runs := uint64(1)
	if slices.Contains(append(races(), "linearizable", "many keys at a time"), rule) {
		runs = 100
	}
	harness = harness.PicturesIn(t.TempDir())
	for harness.Seed = range runs {
		if err := ruleNamed(t, rule).Check(t.Context(), harness); err != nil {
			if f, ok := errors.AsType[*storetest.Failure](err); !ok || f.Rule.Name != rule {
				t.Fatalf("got %v, want a failure of %q", err, rule)
			}
			return err
		}
	}
	t.Fatalf("%q passed %d times, want it to fail", rule, runs)
	return nil
}

func ruleNamed(t *testing.T, name string) storetest.Rule {
	t.Helper()
	for _, r := range storetest.Rules() {
		if r.Name == name {
			return r
		}
	}
	t.Fatalf("there is no rule %q", name)
	return storetest.Rule{}
}

// A rule that no mutant breaks may be one that cannot fail.
func TestEachRuleHasAMutant(t *testing.T) {
	t.Parallel()
	var named []string
	for _, b := range all() {
		named = append(named, b.rules...)
	}
	for _, rule := range storetest.Rules() {
		if !slices.Contains(named, rule.Name) {
			t.Errorf("no mutant breaks %q", rule.Name)
		}
	}
}

// storing changes records before they are written.
func storing(rule string, change func(rec *store.Record)) breakage {
	return broken(rule, func(m *mutant) {
		m.swap = func(
			ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
		) (store.Record, error) {
			next = next.Clone()
			change(&next)
			return m.Store.CompareAndSwap(ctx, key, expect, next)
		}
	})
}

// responding changes what a swap returns.
func responding(
	rule string, change func(current store.Record, err error, next store.Record) (store.Record, error),
) breakage {
	return broken(rule, func(m *mutant) {
		m.swap = func(
			ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
		) (store.Record, error) {
			current, err := m.Store.CompareAndSwap(ctx, key, expect, next)
			return change(current, err, next)
		}
	})
}

// judging replaces the test of the expectation. It is not atomic; the rules of one worker do not notice.
func judging(rule string, met func(expect store.Precondition, stored store.Record) bool) breakage {
	return broken(rule, func(m *mutant) {
		m.swap = func(
			ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
		) (store.Record, error) {
			stored, err := m.Store.Load(ctx, key)
			switch {
			case err != nil:
				return store.Record{}, err
			case !met(expect, stored):
				return stored, store.ErrConflict
			}
			return store.Record{}, overwrite(ctx, m.Store, stored, next)
		}
	})
}

// overwrite puts next in the place of stored, whatever is expected.
func overwrite(ctx context.Context, s store.Store, stored, next store.Record) error {
	expect := store.AbsentAt(never)
	if stored.State != store.StateAbsent {
		expect = store.AtRevision(stored.Revision)
	}
	_, err := s.CompareAndSwap(ctx, next.Key, expect, next)
	if errors.Is(err, store.ErrConflict) {
		stored, err = s.Load(ctx, next.Key)
		if err == nil {
			return overwrite(ctx, s, stored, next)
		}
	}
	return err
}

func zeroField(rec *store.Record, path ...string) {
	v := reflect.ValueOf(rec).Elem()
	for _, name := range path {
		if v.Kind() == reflect.Pointer {
			if v.IsNil() {
				return
			}
			v = v.Elem()
		}
		v = v.FieldByName(name)
	}
	v.SetZero()
}
