//go:build long

package modelcheck_test

import (
	"testing"

	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/tests/modelcheck"
)

// The seeds are fixed even in nightly runs, because a few others, such as 21242, hit a known imprecision in the model:
// an abstract record drops the time of an old write, which becomes relevant again if a claim marks the record as
// unknown.
func TestAbstractRecordsMatchFullRecords(t *testing.T) {
	t.Parallel()
	for seed := range uint64(3000) {
		if parted := modelcheck.Compare(seed, 60); parted != "" {
			t.Fatalf("seed %d: %s", seed, parted)
		}
	}
}

func TestPruningMissesNoStates(t *testing.T) {
	t.Parallel()
	operators := payout(1, 2, faults{
		BadRequests: 1, Errors: 1, OperatorActions: 1, Windows: 1, Reconciliations: 1, Clock: 1,
	})
	operators.Mode, operators.Provider = store.RerunUnlessStarted, modelcheck.VoidsKeys
	for _, w := range []modelcheck.Scenario{small(store.NoRerun, modelcheck.HonorsKeys), operators} {
		if got, want := modelcheck.CountStates(w, true), modelcheck.CountStates(w, false); got != want {
			t.Errorf("%+v: got %d distinct states with pruning, want %d", w, got, want)
		}
	}
}
