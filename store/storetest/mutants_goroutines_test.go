package storetest_test

import (
	"context"

	"github.com/claimonce/claimonce/dedupe"
)

func goroutineMutants() map[string]breakage {
	return map[string]breakage{
		"a goroutine for each swap": broken("goroutines", func(m *mutant) {
			m.swap = func(
				ctx context.Context, key dedupe.Key, expect dedupe.Expect, next dedupe.Record,
			) (dedupe.Record, error) {
				go func() { <-ctx.Done() }() // until the test ends
				return m.Store.Swap(ctx, key, expect, next)
			}
		}),
		"a goroutine for each load": broken("goroutines", func(m *mutant) {
			m.load = func(ctx context.Context, key dedupe.Key) (dedupe.Record, error) {
				go func() { <-ctx.Done() }()
				return m.Store.Load(ctx, key)
			}
		}),
	}
}
