package seedtest_test

import (
	"slices"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/seedtest"
)

func TestSeedsAreFewAndFixedUnlessTheEnvironmentMovesThem(t *testing.T) {
	for value, want := range map[string][]uint64{"": {0, 1}, "70": {70, 71, 72}} {
		t.Setenv("CLAIMONCE_SEED", value)
		if got := slices.Collect(seedtest.Range(t, seedtest.Count(2, 3))); !slices.Equal(got, want) {
			t.Errorf("CLAIMONCE_SEED=%s: got %v, want %v", value, got, want)
		}
	}
}
