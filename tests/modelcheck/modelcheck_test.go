package modelcheck_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/tests/modelcheck"
)

// TestGuaranteesHoldInEveryInterleaving explores every interleaving within the bounds for each recovery in
// docs/guarantees.md. `make exhaustive` uses larger bounds.
func TestGuaranteesHoldInEveryInterleaving(t *testing.T) {
	t.Parallel()
	rows := table()
	lines, states, began := make([]string, len(rows)), make([]int, len(rows)), time.Now()
	t.Cleanup(func() { // This runs after all parallel subtests have finished.
		total := 0
		for _, n := range states {
			total += n
		}
		basetest.AddSummaryTable(t, fmt.Sprintf("%s\n%11d  states in total, explored in %v\n",
			strings.Join(lines, "\n"), total, time.Since(began).Round(time.Second)))
	})
	for i, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			for _, w := range withOtherHandlers(bounds(r)) {
				states[i] += r.check(t, w)
			}
			verdict := r.verdict()
			if t.Failed() {
				verdict = "FAILED"
			}
			lines[i] = fmt.Sprintf("%11d  %s: %s", states[i], r.name, verdict)
		})
	}
}

func (r row) verdict() string {
	if r.breaks != 0 {
		return "not guaranteed; violated as expected: " + r.breaks.String()
	}
	return "holds"
}

func (r row) check(t *testing.T, w modelcheck.Scenario) int {
	t.Helper()
	found := modelcheck.Search(w, modelcheck.ApplyProductionRules, r.breaks)
	if extra := found.AllViolations() &^ (r.breaks | r.ignores); extra != 0 {
		story, _ := modelcheck.Counterexample(w, modelcheck.ApplyProductionRules, extra)
		t.Errorf("invariants violated: %v\n%s", extra, story)
	}
	if missing := r.breaks &^ found.AllViolations(); missing != 0 {
		t.Errorf("expected a violation but found none: %v; if the invariant holds, document it as a guarantee", missing)
	}
	return found.States
}

// A second consecutive void does not increment the key generation. That must be safe even if the first reconciler and
// the owner are both paused in the meantime.
func TestInvariantsHoldAcrossConsecutiveVoids(t *testing.T) {
	t.Parallel()
	r := row{mode: store.RerunUnlessStarted, providerKind: modelcheck.VoidsKeys, pause: modelcheck.AnyPause}
	r.check(t, r.scenario(modelcheck.Scenario{
		Workers: 2, Deliveries: 1, Attempts: 2, BadRequests: 1, Reconcilers: 2, Reconciliations: 3,
	}))
}

// In the other searches, a second crash exhausts the attempts. This one allows a third attempt, so the second crash
// triggers a backoff, during which both previous owners may still report an outcome.
func TestInvariantsHoldDuringCrashBackoff(t *testing.T) {
	t.Parallel()
	for _, r := range table() {
		if r.breaks != 0 || r.mode == store.NoRerun {
			continue
		}
		w := r.scenario(modelcheck.Scenario{
			Workers: 2, Deliveries: 2, Attempts: 3, Crashes: 2, Reconcilers: 1, Reconciliations: 1,
		})
		w.OneStep = true
		if !basetest.Race && !testing.Short() {
			w.LostCalls = 1
		}
		t.Logf("%s: %d states", r.name, r.check(t, w))
	}
}

// The other searches allow only one operator decision. This one allows two, so that an operator can terminate an
// operation and then retry or resolve it.
func TestInvariantsHoldAcrossTwoOperatorDecisions(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for _, r := range table() {
		for _, w := range r.smallPayout() {
			w.OperatorActions = 2
			t.Logf("%s: %d states", r.name, r.check(t, w))
		}
	}
}

// A row is a test case that pairs a recovery with a kind of provider. If docs/guarantees.md makes no guarantee for the
// pair, the row lists the invariants for which the search must find a violation.
type row struct {
	name         string
	mode         store.RecoveryMode
	providerKind modelcheck.ProviderKind
	pause        modelcheck.MaxWorkerPause
	with         func(*modelcheck.Scenario)
	breaks       modelcheck.Invariant // invariants that must be violated
	ignores      modelcheck.Invariant // invariants to ignore; those in neither set must hold
}

func (r row) scenario(w modelcheck.Scenario) modelcheck.Scenario {
	w.Mode, w.Provider, w.Pause = r.mode, r.providerKind, r.pause
	if r.with != nil {
		r.with(&w)
	}
	return w
}

// withOperators is like scenario, but for searches that include operator actions or record expiry.
func (r row) withOperators(w modelcheck.Scenario) modelcheck.Scenario {
	w = r.scenario(w)
	w.Clock = 0                                   // Expiry has no guarantees under excessive clock skew.
	w.Pause = min(w.Pause, modelcheck.ShortPause) // Like a lookup, an operator would miss a very late request.
	return w
}

func table() []row {
	twice := modelcheck.EffectAtMostOnce | modelcheck.NoFalseNothing
	rows := []row{
		{name: "rerun, plain: at least once", mode: store.Rerun, providerKind: modelcheck.IgnoresKeys, breaks: twice},
		{name: "rerun, voids: at least once", mode: store.Rerun, providerKind: modelcheck.VoidsKeys, breaks: twice},
		{name: "rerun, plain: all else", mode: store.Rerun, providerKind: modelcheck.IgnoresKeys, ignores: twice},
		{name: "rerun, recognizes", mode: store.Rerun, providerKind: modelcheck.HonorsKeys, pause: modelcheck.AnyPause},
		{name: "rerun, forgets", mode: store.Rerun, providerKind: modelcheck.ForgetsKeys, pause: modelcheck.ShortPause},
		{
			name: "rerun, forgets, a pause of any length", mode: store.Rerun,
			providerKind: modelcheck.ForgetsKeys, pause: modelcheck.AnyPause, breaks: twice,
		},
		{
			name: "rerun, transaction", mode: store.Rerun, providerKind: modelcheck.Transaction,
			pause: modelcheck.AnyPause,
		},
	}
	own := len(rows)
	for _, mode := range []store.RecoveryMode{store.RerunUnlessStarted, store.NoRerun} {
		rows = append(rows, []row{
			{
				name: "plain, nobody resolves: at most once, with any clock",
				mode: mode, providerKind: modelcheck.IgnoresKeys, pause: modelcheck.AnyPause,
				with: func(w *modelcheck.Scenario) {
					w.Reconcilers, w.Reconciliations, w.OperatorActions, w.Clock = 0, 0, 0, 1
				}, ignores: modelcheck.OneLeaseHolder,
			}, // Leases may overlap, but the late worker's StartStep is rejected.
			{
				name: "plain, looks up, timing holds", mode: mode, providerKind: modelcheck.IgnoresKeys,
				pause: modelcheck.ShortPause,
			},
			{
				name: "plain, looks up, a pause of any length", mode: mode,
				providerKind: modelcheck.IgnoresKeys, pause: modelcheck.AnyPause, breaks: twice,
			},
			{name: "recognises", mode: mode, providerKind: modelcheck.HonorsKeys, pause: modelcheck.AnyPause},
			{
				name: "forgets, timing holds", mode: mode, providerKind: modelcheck.ForgetsKeys,
				pause: modelcheck.ShortPause,
			},
			{
				name: "forgets, a pause of any length", mode: mode,
				providerKind: modelcheck.ForgetsKeys, pause: modelcheck.AnyPause, breaks: twice,
			},
			{name: "voids", mode: mode, providerKind: modelcheck.VoidsKeys, pause: modelcheck.AnyPause},
		}...)
	}
	for i := range rows[own:] {
		rows[own+i].name = fmt.Sprintf("%s, %s", rows[own+i].mode, rows[own+i].name)
	}
	return rows
}

// small returns the scenario for a regular test run: two workers with two deliveries each, one crash, one lost store
// call and one provider timeout.
func small(mode store.RecoveryMode, p modelcheck.ProviderKind) modelcheck.Scenario {
	return modelcheck.Scenario{
		Mode: mode, Provider: p, Workers: 2, Deliveries: 2, Attempts: 2,
		Crashes: 1, LostCalls: 1, BadRequests: 1, Reconcilers: 1, Reconciliations: 1,
	}
}

// faults is a partial Scenario that sets the fault limits but not the workers.
type faults = modelcheck.Scenario

// payout returns a scenario whose handler has two steps and a compensating step.
func payout(workers, deliveries uint8, w faults) modelcheck.Scenario {
	w.Payout, w.Workers, w.Deliveries, w.Attempts, w.Reconcilers = true, workers, deliveries, 2, w.Reconciliations
	return w
}
