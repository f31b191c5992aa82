package basetest_test

import (
	"slices"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestSeedsAreFewAndFixedUnlessTheEnvironmentMovesThem(t *testing.T) {
	for value, want := range map[string][]uint64{"": {0, 1}, "70": {70, 71, 72}} {
		t.Setenv("CLAIMONCE_SEED", value)
		if got := slices.Collect(basetest.Seeds(t, basetest.SeedCount(2, 3))); !slices.Equal(got, want) {
			t.Errorf("CLAIMONCE_SEED=%s: got %v, want %v", value, got, want)
		}
	}
}
