package modelcheck_test

import (
	"testing"

	"github.com/claimonce/claimonce/internal/modelcheck"
	"github.com/claimonce/claimonce/internal/seedtest"
)

func TestShapesKeepWhatCounts(t *testing.T) {
	t.Parallel()
	for seed := range seedtest.Range(t, 3000) {
		if parted := modelcheck.Compare(seed, 60); parted != "" {
			t.Fatalf("seed %d: %s", seed, parted)
		}
	}
}
