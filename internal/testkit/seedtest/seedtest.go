// Package seedtest gives randomised tests their seeds.
//
// Seeds start at 0, so every run sees the same inputs. Set CLAIMONCE_SEED to start at another number, and to
// try more seeds, as the second tier of CI does.
package seedtest

import (
	"iter"
	"os"
	"strconv"
	"testing"
)

// First returns the first seed. If CLAIMONCE_SEED chose it, First logs how to repeat the test.
func First(tb testing.TB) uint64 {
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

// Count returns few in an everyday run, and many if CLAIMONCE_SEED is set.
func Count(few, many uint64) uint64 {
	if os.Getenv("CLAIMONCE_SEED") == "" {
		return few
	}
	return many
}

// Range yields n consecutive seeds, starting at [First].
func Range(tb testing.TB, n uint64) iter.Seq[uint64] {
	tb.Helper()
	first := First(tb)
	return func(yield func(uint64) bool) {
		for i := range n {
			if !yield(first + i) {
				return
			}
		}
	}
}
