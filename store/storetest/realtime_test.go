//go:build long

package storetest_test

import (
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store/memory"
	"github.com/claimonce/claimonce/store/storetest"
)

// One table serves all rules, several times over.
func TestCheckFindsNothingWrongWithMemory(t *testing.T) {
	t.Parallel()
	rig := storetest.Rig{Open: shared(memory.New())}
	for rig.Seed = range basetest.Seeds(t, 2) {
		if err := storetest.CheckAll(t.Context(), rig); err != nil {
			t.Error(err)
		}
	}
}

// Outside a bubble, the clock decides how many rounds a rule runs.
func TestRacesAreSeenInRealTime(t *testing.T) {
	t.Parallel()
	for _, rule := range races() {
		_ = wantBroken(t, rule, storetest.Rig{Open: shared(lockedTwice())})
	}
}
