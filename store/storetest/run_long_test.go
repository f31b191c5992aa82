//go:build long

package storetest_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
	"github.com/claimonce/claimonce/store/storetest"
)

func TestCheckRunsInABubble(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		if err := storetest.CheckAll(t.Context(), storetest.Harness{Open: shared(memstore.New())}); err != nil {
			t.Error(err)
		}
	})
}

func TestFailuresSayWhatTheContractSays(t *testing.T) {
	t.Parallel()
	err := storetest.CheckAll(t.Context(), storetest.Harness{Open: numbersAreFloats()})
	failures := storetest.Failures(err)
	if len(failures) != 2 || failures[0].Rule.Name != "fields" || failures[1].Rule.Name != "numbers" {
		t.Fatalf("got %v, want failures of fields and numbers", err)
	}
	for _, want := range []string{
		"numbers: the contract says: Records round-trip exactly: every number that a field can hold.\n\t",
		"Fence: got 9007199254740992, want 9007199254740993",
	} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("got %q, want it to say %q", err, want)
		}
	}
}

func TestKnownFailuresAreExcusedAndNothingElse(t *testing.T) {
	t.Parallel()
	known := map[string]storetest.KnownFailure{"fields": {Reason: "floats"}, "numbers": {Reason: "floats"}}
	storetest.Run(t, storetest.Harness{Open: numbersAreFloats(), KnownFailures: known})
	for name, c := range map[string]struct {
		open  func() (store.Store, error)
		known map[string]storetest.KnownFailure
		want  string // "": nothing is wrong
	}{
		"both are known": {numbersAreFloats(), known, ""},
		"one is not known": {
			numbersAreFloats(),
			map[string]storetest.KnownFailure{"fields": {Reason: "floats"}},
			"numbers: the contract says",
		},
		"it is broken no more": {
			shared(memstore.New()),
			map[string]storetest.KnownFailure{"numbers": {Reason: "floats"}},
			"unexpected pass: the harness says that it is broken (floats); remove it from KnownFailures",
		},
		"by chance it passes": {
			shared(memstore.New()), map[string]storetest.KnownFailure{"numbers": {Reason: "chance", Flaky: true}}, "",
		},
		"by chance it fails": {
			numbersAreFloats(),
			map[string]storetest.KnownFailure{
				"numbers": {Reason: "chance", Flaky: true}, "fields": {Reason: "chance", Flaky: true},
			},
			"",
		},
		"no such rule": {
			shared(memstore.New()),
			map[string]storetest.KnownFailure{"numbrs": {Reason: "floats"}},
			`"numbrs", which is not a rule`,
		},
		"no reason": {
			shared(memstore.New()),
			map[string]storetest.KnownFailure{"numbers": {}},
			`does not say why "numbers" is broken`,
		},
		"no store": {nil, nil, "the harness has no Open"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			harness := storetest.Harness{Open: c.open, KnownFailures: c.known}
			err := errors.Join(ruleNamed(t, "fields").Check(t.Context(), harness),
				ruleNamed(t, "numbers").Check(t.Context(), harness))
			if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
				t.Errorf("got %v, want an error that says %q", err, c.want)
			}
		})
	}
}

// One table serves all rules, several times over.
func TestCheckFindsNothingWrongWithMemory(t *testing.T) {
	t.Parallel()
	harness := storetest.Harness{Open: shared(memstore.New())}
	for harness.Seed = range basetest.Seeds(t, 2) {
		if err := storetest.CheckAll(t.Context(), harness); err != nil {
			t.Error(err)
		}
	}
}

// Outside a bubble, the clock decides how many rounds a rule runs.
func TestRacesAreSeenInRealTime(t *testing.T) {
	t.Parallel()
	for _, rule := range races() {
		_ = wantBroken(t, rule, storetest.Harness{Open: shared(lockedTwice())})
	}
}
