package rollingdeploy_test

import (
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/tests/modelcheck/rollingdeploy"
)

// A mutant is a variant of Apply with one rule removed, together with a scenario that depends on that rule.
type mutant struct {
	name     string
	breaks   rollingdeploy.Invariant
	scenario rollingdeploy.Scenario
	step     rollingdeploy.ApplyFunc
}

// TestMutantsAreCaught removes one rule at a time. The real Apply must preserve the invariant in the same scenario.
func TestMutantsAreCaught(t *testing.T) {
	basetest.SkipUnlessLong(t)
	t.Parallel()
	all := slices.Concat(callMutants(), reconcileGroupMutants(), keyMutants(), keyExpiryMutants(), crashMutants(),
		errorMutants(), firstStepMutants(), startedStepMutants(), retryMutants(), correctionMutants(), expiryMutants(),
		giveUpMutants(), terminalStateMutants(), claimStepMutants(), rejectedSuccessMutants())
	t.Cleanup(func() {
		basetest.AddSummaryLine(t, "%11d  mutants of the rules for versions and sources, all caught", len(all))
	})
	wantCaught(t, all)
}

// These scenarios are small, so they are not restricted to long test runs.
func TestMutantsOfJobRulesAreCaught(t *testing.T) {
	t.Parallel()
	wantCaught(t, slices.Concat(jobFailureMutants(), repeatableJobMutants()))
}

func wantCaught(t *testing.T, all []mutant) {
	t.Helper()
	if len(all) == 0 {
		t.Fatal("got no mutants, want at least one")
	}
	for _, m := range all {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			found := rollingdeploy.Search(m.scenario, m.step, m.breaks)
			if found.Broken == 0 {
				t.Fatalf("mutant was not caught, want a violation of: %v", m.breaks)
			}
			t.Logf("\n%s", found.Counterexample)
			if own := rollingdeploy.Search(m.scenario, rollingdeploy.ApplyProductionRules, m.breaks); own.Broken != 0 {
				t.Errorf("the real Apply also violates the invariant:\n%s", own.Counterexample)
			}
		})
	}
}

// mixOf returns a scenario in which the given versions make up to three attempts in total.
func mixOf(versions ...rollingdeploy.Version) rollingdeploy.Scenario {
	return rollingdeploy.Scenario{Versions: versions, Attempts: 3}
}

func withOverride(w rollingdeploy.Scenario) rollingdeploy.Scenario {
	w.Overrides = 1
	return w
}

// before returns an ApplyFunc that lets change modify each event of type E, and its record, before the rules run.
func before[E rules.Event](change func(rec *store.Record, e *E)) rollingdeploy.ApplyFunc {
	return func(r rules.Rules, rec store.Record, ev rules.Event, now time.Time) rules.Decision {
		if e, ok := ev.(E); ok {
			change(&rec, &e)
			ev = e
		}
		return r.Apply(&rec, ev, now)
	}
}

// after returns an ApplyFunc that lets change modify the record that the rules write for an event of type E.
func after[E rules.Event](change func(rec, next *store.Record, now time.Time)) rollingdeploy.ApplyFunc {
	return func(r rules.Rules, rec store.Record, ev rules.Event, now time.Time) rules.Decision {
		d := r.Apply(&rec, ev, now)
		if _, ok := ev.(E); ok && d.Write {
			change(&rec, d.Next, now)
		}
		return d
	}
}

func without(stepRecords []store.Step, states ...store.StepState) []store.Step {
	return slices.DeleteFunc(stepRecords, func(m store.Step) bool { return slices.Contains(states, m.State) })
}

// claimStepMutants break the rules for a step that a Call's claim records as started.
func claimStepMutants() []mutant {
	call := version(rollingdeploy.Lookup, rollingdeploy.Call)
	return []mutant{
		{
			name: "an error before the request leaves the step marked as started", breaks: rollingdeploy.NoFalseDoubt,
			scenario: mixOf(call),
			step:     before(func(_ *store.Record, e *rules.ReleaseClaim) { e.StepOutcomes = nil }),
		},
		{
			name:     "the claim's step record omits the key's TTL",
			breaks:   rollingdeploy.EffectAtMostOnce,
			scenario: mixOf(version(rollingdeploy.LookupKeyedRefund, rollingdeploy.Call), call),
			step:     before(func(_ *store.Record, e *rules.Claim) { e.KeyTTL = 0 }),
		},
	}
}

// giveUpMutants break the rule that a handler cannot give up after a possible effect.
func giveUpMutants() []mutant {
	job := mixOf(version(rollingdeploy.AtLeastOnce, rollingdeploy.Job))
	return []mutant{
		{
			name: "a Job gives up after an in-doubt attempt", breaks: rollingdeploy.NoticeIsTrue, scenario: job,
			step: before(func(rec *store.Record, e *rules.ReleaseClaim) {
				if e.GivesUp {
					rec.UnknownEffect = store.UnknownEffectNone
				}
			}),
		},
		{
			name: "a Job gives up after its own timeout", breaks: rollingdeploy.NoticeIsTrue, scenario: job,
			step: before(func(_ *store.Record, e *rules.ReleaseClaim) {
				if e.GivesUp {
					e.Cause = rules.CauseNotCommitted
				}
			}),
		},
		{
			name: "a Job gives up with Permanent after an in-doubt attempt", breaks: rollingdeploy.NoticeIsTrue,
			scenario: job,
			step: before(func(rec *store.Record, e *rules.FailPermanently) {
				if e.GivesUp {
					rec.UnknownEffect = store.UnknownEffectNone
				}
			}),
		},
	}
}
