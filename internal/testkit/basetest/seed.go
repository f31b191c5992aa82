package basetest

import (
	"iter"
	"os"
	"strconv"
	"testing"
)

// FirstSeed returns the first seed for a randomized test. The default is 0, so every run sees the same inputs. Set
// CLAIMONCE_SEED to override it, as the nightly jobs do; FirstSeed then logs how to reproduce the run.
func FirstSeed(tb testing.TB) uint64 {
	tb.Helper()
	text := os.Getenv("CLAIMONCE_SEED")
	if text == "" {
		return 0
	}
	seed, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		tb.Fatalf("CLAIMONCE_SEED is %q: set it to a number from 0 to 4294967295", text)
	}
	tb.Logf("to repeat this test, set CLAIMONCE_SEED=%d", seed)
	return seed
}

// SeedCount returns the number of seeds to test: many if CLAIMONCE_SEED is set, and few otherwise.
func SeedCount(few, many uint64) uint64 {
	if os.Getenv("CLAIMONCE_SEED") == "" {
		return few
	}
	return many
}

// Seeds yields n consecutive seeds, starting at [FirstSeed].
func Seeds(tb testing.TB, n uint64) iter.Seq[uint64] {
	tb.Helper()
	first := FirstSeed(tb)
	return func(yield func(uint64) bool) {
		for i := range n {
			if !yield(first + i) {
				return
			}
		}
	}
}
