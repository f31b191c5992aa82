package storetest_test

import (
	"context"

	"github.com/claimonce/claimonce/store"
)

func goroutineMutants() map[string]breakage {
	return map[string]breakage{
		"a goroutine for each swap": broken("goroutines", func(m *mutant) {
			m.swap = func(
				ctx context.Context, key store.Key, expect store.Expect, next store.Record,
			) (store.Record, error) {
				go func() { <-ctx.Done() }() // until the test ends
				return m.Store.Swap(ctx, key, expect, next)
			}
		}),
		"a goroutine for each load": broken("goroutines", func(m *mutant) {
			m.load = func(ctx context.Context, key store.Key) (store.Record, error) {
				go func() { <-ctx.Done() }()
				return m.Store.Load(ctx, key)
			}
		}),
	}
}
