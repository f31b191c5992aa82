package storetest_test

import (
	"context"
	"errors"

	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

func workerMutants() map[string]breakage {
	nonAtomic := breakage{
		rules: []string{
			"one winner of a claim", "one winner at a revision", "one winner of an expired key", "linearizable",
		},
		make: func() func() (store.Store, error) {
			b := newBare()
			b.yield = meeting()
			return shared(b)
		},
	}
	return map[string]breakage{
		"test, then write": nonAtomic,
		"reads are eventually consistent": {
			rules: []string{"strong read", "linearizable"},
			make: func() func() (store.Store, error) {
				s := memory.New()
				return func() (store.Store, error) {
					return &lagging{Store: s, old: map[store.Key]store.Record{}}, nil
				}
			},
		},
		"conflicts are eventually consistent": {
			rules: []string{"strong read"},
			make: func() func() (store.Store, error) {
				s := memory.New()
				return func() (store.Store, error) {
					return &lagging{Store: s, old: map[store.Key]store.Record{}, conflicts: true}, nil
				}
			},
		},
		"writes fail": broken("linearizable", func(m *mutant) {
			m.swap = func(
				ctx context.Context, key store.Key, expect store.Expect, next store.Record,
			) (store.Record, error) {
				if revision, ok := expect.Revision(); ok {
					return store.Record{}, errors.New("cannot compare " + revision)
				}
				return m.Store.Swap(ctx, key, expect, next)
			}
		}),
		"writes that were given up land whatever is there": {
			rules: []string{"linearizable"},
			make: func() func() (store.Store, error) {
				return shared(&lossy{Store: memory.New(), forced: true})
			},
		},
		"losers are shown nothing of the winner's": answering("one winner of a claim",
			func(current store.Record, err error, _ store.Record) (store.Record, error) {
				if err != nil {
					current.Owner = ""
				}
				return current, err
			}),
		"nobody wins": broken("one winner of a claim", func(m *mutant) {
			m.swap = func(
				ctx context.Context, key store.Key, expect store.Expect, next store.Record,
			) (store.Record, error) {
				current, err := m.Store.Swap(ctx, key, expect, next)
				if err == nil {
					return store.Record{}, errors.New("transaction conflict")
				}
				return current, err
			}
		}),
	}
}
