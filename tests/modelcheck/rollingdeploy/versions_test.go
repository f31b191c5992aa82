package rollingdeploy_test

import (
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/tests/modelcheck/rollingdeploy"
)

// version returns a version of the default consumer, which is the only consumer in most searches.
func version(r rollingdeploy.Recovery, h rollingdeploy.HandlerVariant) rollingdeploy.Version {
	return rollingdeploy.Version{Recovery: r, Handler: h, ReconcileGroup: "refunds", Request: "v1:a"}
}

// everyRecovery pairs each handler with every compatible recovery.
func everyRecovery(handlers ...rollingdeploy.HandlerVariant) (all []rollingdeploy.Version) {
	for _, h := range handlers {
		books := h == rollingdeploy.TwoSteps || h == rollingdeploy.BookFirst
		for r := rollingdeploy.AtLeastOnce; r <= rollingdeploy.Void; r++ {
			if (h.HasSteps() || !r.NeedsSteps()) && (books || r != rollingdeploy.LookupKeyedBook) {
				all = append(all, version(r, h))
			}
		}
	}
	return all
}

// stepVariants returns the versions of a handler that gains or loses steps.
func stepVariants() []rollingdeploy.Version {
	return everyRecovery(rollingdeploy.Job, rollingdeploy.NoSteps, rollingdeploy.Call, rollingdeploy.OneStep,
		rollingdeploy.TwoSteps)
}

// neighbor returns a second consumer that shares v's operation name and table. It uses a different provider, and its
// messages reuse the key for a different request.
func neighbor(v rollingdeploy.Version) rollingdeploy.Version {
	v.ReconcileGroup, v.Request, v.Provider = "payouts", "v1:b", 1
	return v
}

// consumers returns three variants of each given version: the original, a copy whose source has been renamed, and a
// second consumer that uses a different provider.
func consumers(versions ...rollingdeploy.Version) (all []rollingdeploy.Version) {
	for _, v := range versions {
		renamed := v
		renamed.ReconcileGroup = "refunds-2"
		all = append(all, v, renamed, neighbor(v))
	}
	return all
}

func TestInvariantsHoldAcrossVersionsAndSources(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for name, w := range scenarios() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			found := rollingdeploy.Search(w, rollingdeploy.ApplyProductionRules)
			if found.Broken != 0 {
				t.Fatalf("\n%s", found.Counterexample)
			}
			basetest.AddSummaryLine(t, "%11d  states of %d versions, %s: holds", found.States, len(w.Versions), name)
			t.Logf("%d states", found.States)
		})
	}
}

// Each delivery can go to either version, so the search covers both the upgrade and the rollback.
func TestInvariantsHoldWhenSwitchingBetweenCallAndJob(t *testing.T) {
	t.Parallel()
	job := version(rollingdeploy.AtLeastOnce, rollingdeploy.Job)
	for _, recovery := range []rollingdeploy.Recovery{
		rollingdeploy.AtMostOnce, rollingdeploy.SameKey, rollingdeploy.Lookup,
	} {
		w := withOverride(mixOf(job, version(recovery, rollingdeploy.Call)))
		w.Exhausts = true
		if found := rollingdeploy.Search(w, rollingdeploy.ApplyProductionRules); found.Broken != 0 {
			t.Errorf("\n%s", found.Counterexample)
		}
	}
}

// The guides warn about these cases. If the search no longer finds one of them, the rules now prevent it and the
// warning can be removed.
func TestAcceptedRisksRepeatAnEffect(t *testing.T) {
	t.Parallel()
	call := version(rollingdeploy.Lookup, rollingdeploy.Call)
	twin := neighbor(call)
	twin.Request = call.Request
	for name, w := range map[string]rollingdeploy.Scenario{
		"steps removed under AtMostOnce": {Risk: rollingdeploy.StepsRemoved, Versions: []rollingdeploy.Version{
			version(rollingdeploy.AtMostOnce, rollingdeploy.OneStep),
			version(rollingdeploy.AtMostOnce, rollingdeploy.NoSteps),
		}},
		"allow-retry for a rejected handler": {
			Risk: rollingdeploy.StepsRemoved, Overrides: 1,
			Versions: []rollingdeploy.Version{
				version(rollingdeploy.Lookup, rollingdeploy.TwoSteps),
				version(rollingdeploy.AtMostOnce, rollingdeploy.NoSteps),
			},
		},
		"steps removed under Lookup": {Risk: rollingdeploy.StepsMissing, Versions: []rollingdeploy.Version{
			call, version(rollingdeploy.Lookup, rollingdeploy.NoSteps),
		}},
		"allow-retry after an effect": {
			Risk: rollingdeploy.BlindRetry, Overrides: 1, Versions: []rollingdeploy.Version{call},
		},
		"consumers with different providers get the same request": {Versions: []rollingdeploy.Version{call, twin}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			found := rollingdeploy.Search(w, rollingdeploy.ApplyProductionRules, rollingdeploy.EffectAtMostOnce)
			if found.Broken == 0 {
				t.Fatal("no effect was repeated; document this as a guarantee and remove the risk from the model")
			}
			t.Logf("\n%s", found.Counterexample)
		})
	}
}
